//! Parameter expansion: `$X`, `${X:-default}`, `${X%pattern}` and related forms.

use std::ops::Range;

use super::expand::{Place, quoted};
use super::fields::Fields;
use super::options::Options;
use super::syntax::{Index, Operator, Parameter};
use super::variables::{Key, split_subscript};
use super::{Flow, Shell, pattern};

/// The value of a parameter.
struct Values {
    /// The items. A parameter that is not a list has one, or none if it is unset.
    items: Vec<String>,
    /// `@` or `*` for a list.
    list_sign: Option<char>,
}

impl Values {
    fn one(value: Option<String>) -> Values {
        Values { items: value.into_iter().collect(), list_sign: None }
    }

    fn map(&mut self, convert: &dyn Fn(&[char]) -> String) {
        for item in &mut self.items {
            *item = convert(&item.chars().collect::<Vec<_>>());
        }
    }
}

impl Shell {
    pub(super) async fn expand_parameter(
        &mut self,
        parameter: &Parameter,
        fields: &mut Fields,
        place: Place,
    ) -> Result<(), Flow> {
        let mut target = match &parameter.index {
            None => parameter.name.clone(),
            Some(Index::All { is_joined }) => format!("{}[{}]", parameter.name, if *is_joined { '*' } else { '@' }),
            Some(Index::One(index)) => format!("{}[{}]", parameter.name, self.expand_text(index).await?),
        };
        let mut values = self.resolve(parameter, &mut target).map_err(|message| self.fatal(&message))?;
        match &parameter.operator {
            Operator::None | Operator::Names { .. } | Operator::Invalid(_) => {}
            Operator::Length => {
                let letters = || values.items.first().map_or(0, |value| value.chars().count());
                values = Values::one(Some(values.list_sign.map_or_else(letters, |_| values.items.len()).to_string()));
            }
            Operator::Test { sign, has_colon, word } => {
                let is_unset = values.items.is_empty() || *has_colon && values.items == [""];
                match (sign, is_unset) {
                    ('-', true) | ('+', false) => {
                        let place = if place == Place::Quoted { place } else { Place::Operand };
                        return self.expand_into(word, fields, place).await;
                    }
                    ('=' | '?', true) => {
                        let text = self.expand_text(word).await?;
                        if *sign == '?' {
                            let message = if text.is_empty() { "parameter not set or null" } else { &text };
                            return Err(self.fatal(&format!("{target}: {message}")));
                        }
                        self.assign(&target, text.clone())?;
                        values = Values::one(Some(text));
                    }
                    _ => {}
                }
            }
            Operator::Trim(operator, word) => {
                let pattern: Vec<char> = self.expand_field(word).await?.pattern.chars().collect();
                values.map(&|text| trim(text, operator, &pattern));
            }
            Operator::Replace(operator, pattern, replacement) => {
                let pattern: Vec<char> = self.expand_field(pattern).await?.pattern.chars().collect();
                let replacement = self.expand_text(replacement).await?;
                values.map(&|text| replace(text, operator, &pattern, &replacement));
            }
            Operator::Slice(offset, length) => {
                let offset = self.arithmetic(offset).await?;
                let length = match length {
                    Some(length) => self.arithmetic(length).await?,
                    None => i64::MAX,
                };
                if matches!(target.as_str(), "@" | "*") {
                    values.items.insert(0, self.name.clone());
                }
                match values.list_sign {
                    Some(_) => values.items = values.items[slice(values.items.len(), offset, length)].to_vec(),
                    None => values.map(&|text| text[slice(text.len(), offset, length)].iter().collect()),
                }
            }
            Operator::Convert(operator) => values.map(&|text| convert(text, operator)),
        }
        self.push_values(values, fields, place);
        Ok(())
    }

    fn push_values(&self, values: Values, fields: &mut Fields, place: Place) {
        if values.list_sign.is_none()
            || values.list_sign == Some('*') && (place == Place::Quoted || !fields.is_splitting())
        {
            let separator: String = self.separators().chars().take(1).collect();
            return fields.push(&values.items.join(&separator), place);
        }
        for (index, item) in values.items.iter().enumerate() {
            if index > 0 {
                fields.next_field();
            }
            fields.push(item, place);
        }
    }

    /// Returns the value before any operator is applied. For an indirect parameter, it also replaces `target`.
    fn resolve(&mut self, parameter: &Parameter, target: &mut String) -> Result<Values, String> {
        match &parameter.operator {
            Operator::Invalid(text) => return Err(format!("${{{text}}}: bad substitution")),
            Operator::Names { is_joined } => {
                let items =
                    self.vars.all.keys().filter(|name| name.starts_with(&*target) && self.vars.value(name).is_some());
                return Ok(Values {
                    items: items.cloned().collect(),
                    list_sign: Some(if *is_joined { '*' } else { '@' }),
                });
            }
            _ => {}
        }
        let mut values = self.values(target, parameter.is_indirect)?;
        if parameter.is_indirect
            && values.list_sign.is_none()
            && let Some(name) = values.items.pop()
        {
            *target = name;
            values = self.values(target, false)?;
        }
        let is_unset = values.items.is_empty() && values.list_sign.is_none();
        if is_unset && self.options.has(Options::NOUNSET) && !matches!(parameter.operator, Operator::Test { .. }) {
            return Err(format!("{target}: parameter not set"));
        }
        Ok(values)
    }

    /// Returns the value of a parameter. For a whole array, it returns the keys instead if `wants_keys` is set.
    fn values(&mut self, target: &str, wants_keys: bool) -> Result<Values, String> {
        if let (name, Some(sign @ ("@" | "*"))) = split_subscript(target) {
            let items = self.variable(name).into_owned().into_elements().into_iter().map(|element| match element {
                (Key::Index(index), _) if wants_keys => index.to_string(),
                (Key::Name(name), _) if wants_keys => name,
                (_, value) => value,
            });
            return Ok(Values { items: items.collect(), list_sign: sign.chars().next() });
        }
        Ok(Values::one(match target {
            "@" | "*" => return Ok(Values { items: self.args.clone(), list_sign: target.chars().next() }),
            "#" => Some(self.args.len().to_string()),
            "?" => Some(self.status.to_string()),
            "-" => Some(self.options.letters() + if self.is_interactive { "i" } else { "" }),
            "$" => Some(self.special.shell_id.to_string()),
            "!" => self.jobs.last_id.map(|id| id.to_string()),
            _ => match target.parse::<usize>() {
                Ok(0) => Some(self.name.clone()),
                Ok(position) => self.args.get(position - 1).cloned(),
                Err(_) => self.fetch(target)?,
            },
        }))
    }
}

/// Evaluates `${X#pattern}` and its variants.
fn trim(text: &[char], operator: &str, pattern: &[char]) -> String {
    let find = match operator {
        "#" => pattern::shortest_prefix,
        "##" => pattern::longest_prefix,
        "%" => pattern::shortest_suffix,
        _ => pattern::longest_suffix,
    };
    let cut = find(pattern, text).unwrap_or(0..0);
    text[..cut.start].iter().chain(&text[cut.end..]).collect()
}

/// Returns the range of `${X:offset:length}`. Negative numbers count from the end.
fn slice(size: usize, offset: i64, length: i64) -> Range<usize> {
    let size = size as i64;
    let start = if offset < 0 { size + offset } else { offset };
    if !(0..size).contains(&start) {
        return 0..0;
    }
    let end = if length < 0 { size + length } else { start.saturating_add(length) };
    start as usize..end.clamp(start, size) as usize
}

/// Evaluates `${X/pattern/replacement}` and its variants.
fn replace(mut text: &[char], operator: &str, pattern: &[char], replacement: &str) -> String {
    let mut replaced = String::new();
    loop {
        let found = match operator {
            "/#" => pattern::longest_prefix(pattern, text),
            "/%" => pattern::longest_suffix(pattern, text),
            _ => (0..text.len()).find_map(|start| {
                let found = pattern::longest_prefix(pattern, &text[start..]).filter(|found| !found.is_empty());
                found.map(|found| start..start + found.end)
            }),
        };
        let Some(found) = found else { break };
        replaced.extend(&text[..found.start]);
        replaced.push_str(replacement);
        text = &text[found.end..];
        if operator != "//" {
            break;
        }
    }
    replaced.extend(text);
    replaced
}

/// Evaluates `${X^^}`, `${X,,}`, their variants for the first character, and `${X@Q}`.
fn convert(text: &[char], operator: &str) -> String {
    let mut text: String = text.iter().collect();
    let end = if operator.len() == 1 { 1 } else { text.len() };
    match (text.get_mut(..end), operator) {
        (_, "@Q") => return quoted(&text),
        (Some(text), "^" | "^^") => text.make_ascii_uppercase(),
        (Some(text), _) => text.make_ascii_lowercase(),
        (None, _) => {}
    }
    text
}
