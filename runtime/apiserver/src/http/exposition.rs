//! Metrics in the Prometheus text format, parsed so that those of several sources can be merged.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

/// The suffixes of the series that belong to a family with a shorter name.
const SUFFIXES: [&str; 4] = ["_bucket", "_count", "_sum", "_total"];
const KINDS: [&str; 4] = ["counter", "gauge", "histogram", "summary"];

/// Metric families by name.
#[derive(Debug, Default)]
pub struct Exposition(pub BTreeMap<String, Family>);

/// The series of one metric.
#[derive(Debug, Default)]
pub struct Family {
    /// `counter`, `gauge`, `histogram` or `summary`, if it is declared.
    pub kind: Option<&'static str>,
    /// The current values.
    pub samples: Vec<Sample>,
}

/// The value of one series.
#[derive(Debug, PartialEq)]
pub struct Sample {
    /// The name of the series, which may have a suffix that its family lacks.
    pub name: String,
    /// The labels by name.
    pub labels: BTreeMap<String, String>,
    /// The value.
    pub value: f64,
}

impl Exposition {
    /// Parses the Prometheus or the OpenMetrics text format. Help texts, timestamps and exemplars are dropped.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut kinds = BTreeMap::new();
        let mut parsed = Self::default();

        for (index, line) in text.lines().map(str::trim).enumerate().filter(|(_, line)| !line.is_empty()) {
            if let Some(comment) = line.strip_prefix('#') {
                if let ["TYPE", name, kind] = comment.split_whitespace().collect::<Vec<_>>()[..] {
                    kinds.extend(KINDS.into_iter().find(|known| *known == kind).map(|kind| (name, kind)));
                }
                continue;
            }

            let sample =
                parse_sample(line).ok_or_else(|| format!("line {} is not in the Prometheus text format", index + 1))?;
            let stems = SUFFIXES.iter().filter_map(|suffix| sample.name.strip_suffix(suffix));
            let declared = [&*sample.name].into_iter().chain(stems).find_map(|name| kinds.get_key_value(name));
            match declared {
                // In the Prometheus format, the family of a counter has the suffix too.
                Some((name, kind)) if *kind != "counter" => parsed.add(name, Some(kind), sample),
                _ => parsed.add(&sample.name.clone(), declared.map(|(_, kind)| *kind), sample),
            }
        }
        Ok(parsed)
    }

    /// Adds a sample to a family. The first declaration of the family's kind counts.
    pub fn add(&mut self, family: &str, kind: Option<&'static str>, sample: Sample) {
        let family = self.0.entry(family.to_owned()).or_default();
        family.kind = family.kind.or(kind);
        family.samples.push(sample);
    }

    /// Adds the samples of another source, with further labels. A label that they already have becomes `exported_NAME`.
    pub fn merge(&mut self, other: Self, labels: &[(&str, &str)]) {
        for (name, family) in other.0 {
            for mut sample in family.samples {
                for (label, value) in labels {
                    let own = sample.labels.insert((*label).to_owned(), (*value).to_owned());
                    sample.labels.extend(own.map(|own| (format!("exported_{label}"), own)));
                }
                self.add(&name, family.kind, sample);
            }
        }
    }
}

impl fmt::Display for Exposition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, family) in self.0.iter().filter(|(_, family)| !family.samples.is_empty()) {
            writeln!(f, "# TYPE {name} {}", family.kind.unwrap_or("untyped"))?;
            family.samples.iter().try_for_each(|sample| writeln!(f, "{sample}"))?;
        }
        Ok(())
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        for (index, (label, value)) in self.labels.iter().enumerate() {
            let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            write!(f, "{}{label}=\"{value}\"", if index == 0 { '{' } else { ',' })?;
        }
        if !self.labels.is_empty() {
            f.write_char('}')?;
        }

        match self.value {
            f64::INFINITY => f.write_str(" +Inf"),
            f64::NEG_INFINITY => f.write_str(" -Inf"),
            // Without an exponent, an extreme value would take hundreds of digits.
            value if value != 0.0 && !(1e-9..1e18).contains(&value.abs()) => write!(f, " {value:e}"),
            value => write!(f, " {value}"),
        }
    }
}

fn parse_sample(line: &str) -> Option<Sample> {
    let (name, mut rest) = split_name(line, &['_', ':'])?;
    let mut labels = BTreeMap::new();

    if let Some(list) = rest.strip_prefix('{') {
        rest = list.trim_start();
        while !rest.starts_with('}') {
            let (label, after) = split_name(rest, &['_']).filter(|(label, _)| !label.starts_with("__"))?;
            let (value, after) = split_quoted(after.strip_prefix('=')?.trim_start())?;
            if labels.insert(label.to_owned(), value).is_some() {
                return None;
            }
            rest = after.strip_prefix(',').unwrap_or(after).trim_start();
        }
        rest = &rest[1..];
    }
    Some(Sample { name: name.to_owned(), labels, value: rest.split_whitespace().next()?.parse().ok()? })
}

/// Splits off a name of letters, digits and `symbols`, and the spaces after it.
fn split_name<'a>(text: &'a str, symbols: &[char]) -> Option<(&'a str, &'a str)> {
    let end = text.find(|char: char| !char.is_ascii_alphanumeric() && !symbols.contains(&char))?;
    let (name, rest) = text.split_at(end);
    name.starts_with(|char: char| !char.is_ascii_digit()).then_some((name, rest.trim_start()))
}

/// Splits off a quoted string, and the spaces after it.
fn split_quoted(text: &str) -> Option<(String, &str)> {
    let mut chars = text.strip_prefix('"')?.chars();
    let mut value = String::new();
    loop {
        value.push(match chars.next()? {
            '"' => return Some((value, chars.as_str().trim_start())),
            '\\' => chars.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })?,
            char => char,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_of_several_sources_are_grouped() {
        let first = "# HELP reads x\n# TYPE reads counter\nreads_total{pod=\"a\\\"\\n}\",} 2 17\nloose 1e300\n# EOF\n";
        let second = "# TYPE t histogram\r\nt_bucket { le = \"+Inf\" } 1\nt_sum NaN\nreads_total +Inf\n";
        let mut all = Exposition::default();
        all.merge(Exposition::parse(first).expect("valid"), &[("pod", "one")]);
        all.merge(Exposition::parse(second).expect("valid"), &[("pod", "two")]);

        let expected = r#"# TYPE loose untyped
loose{pod="one"} 1e300
# TYPE reads_total counter
reads_total{exported_pod="a\"\n}",pod="one"} 2
reads_total{pod="two"} +Inf
# TYPE t histogram
t_bucket{le="+Inf",pod="two"} 1
t_sum{pod="two"} NaN
"#;
        assert_eq!(all.to_string(), expected);
    }

    #[test]
    fn malformed_lines_are_refused() {
        for text in
            ["<html>", "a", "a b", "1a 1", "a{b=\"c} 1", "a{b=c} 1", "a{b=\"\",b=\"\"} 1", "a{__name__=\"b\"} 1", "a{"]
        {
            assert!(Exposition::parse(text).is_err(), "{text}");
        }
    }
}
