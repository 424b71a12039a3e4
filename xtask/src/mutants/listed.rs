//! The mutants that no test can catch, and why.

use std::collections::BTreeMap;

use anyhow::{Result, bail};

use super::sample::Mutant;

pub(super) const LIST: &str = "runtime/core/mutants.txt";

/// The reason for each listed mutant, by ID.
#[derive(Debug, Default, PartialEq)]
pub(super) struct UncatchableMutants(BTreeMap<String, String>);

impl UncatchableMutants {
    /// Parses the list: one mutant per line, followed by its indented reason. Lines that start with `#` are comments.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut all: Vec<(String, String)> = Vec::new();
        for (number, line) in text.lines().enumerate() {
            if line.starts_with('#') || line.trim().is_empty() {
                continue;
            }
            if !line.starts_with(' ') {
                all.push((line.to_owned(), String::new()));
            } else if let Some((_, reason)) = all.last_mut() {
                *reason = format!("{reason} {}", line.trim()).trim_start().to_owned();
            } else {
                bail!("{LIST}:{}: reason without a preceding mutant", number + 1);
            }
        }
        if let Some((id, _)) = all.iter().find(|(_, reason)| reason.is_empty()) {
            bail!("{LIST}: {id:?} has no reason: write it on the next line, indented");
        }
        Ok(Self(all.into_iter().collect()))
    }

    pub(super) fn contains(&self, mutant: &Mutant) -> bool {
        self.0.contains_key(&mutant.id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_follows_its_mutant() {
        let listed = UncatchableMutants::parse("# why\n\na.rs: replace < with <= in f\n  because\n  of this\n")
            .unwrap_or_default();
        assert_eq!(
            listed.0.into_iter().collect::<Vec<_>>(),
            [("a.rs: replace < with <= in f".into(), "because of this".into())]
        );
    }

    #[test]
    fn mutant_without_reason_is_rejected() {
        assert!(UncatchableMutants::parse("a.rs: replace < with <= in f\n").is_err());
        assert!(UncatchableMutants::parse("  a reason for nothing\n").is_err());
    }
}
