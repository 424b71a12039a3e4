//! Cases in which Husk deliberately differs from upstream. `tests/vectors/exclusions.txt` lists them with their
//! reasons.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, ensure};

use super::cases::packed_dir;

/// Reasons for exclusion, by family and case ID.
#[derive(Clone, Debug, Default)]
pub struct Exclusions(BTreeMap<String, BTreeMap<String, String>>);

impl Exclusions {
    /// Reads the file, which has one `family id reason` entry per line. `#` starts a comment.
    ///
    /// # Errors
    /// Fails if the file cannot be read or a line has no reason.
    pub fn load() -> anyhow::Result<Self> {
        let path = packed_dir().join("exclusions.txt");
        let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let mut all = Self::default();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let mut fields = line.splitn(3, ' ');
            let (family, id, reason) = (fields.next(), fields.next(), fields.next());
            ensure!(reason.is_some(), "{}: expected `family id reason`, found `{line}`", path.display());
            let reasons = all.0.entry(family.unwrap_or_default().to_owned()).or_default();
            reasons.insert(id.unwrap_or_default().to_owned(), reason.unwrap_or_default().to_owned());
        }
        Ok(all)
    }

    /// Returns the reason why a case is excluded, if it is.
    pub fn reason(&self, family: &str, id: &str) -> Option<&str> {
        self.0.get(family)?.get(id).map(String::as_str)
    }
}
