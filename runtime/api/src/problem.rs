//! Manifest diagnostics and their locations.

use core::fmt;

/// An error or a warning about a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Problem {
    /// File name as given by the caller.
    pub file: String,
    /// 1-based index of the document in the file.
    pub document: usize,
    /// 1-based line in the file, if known.
    pub line: Option<usize>,
    /// Field path, as in `spec.containers[0].image`. Empty if the problem concerns the whole document.
    pub path: String,
    /// Description of the problem and its remedy.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, document {}", self.file, self.document)?;
        if let Some(line) = self.line {
            write!(f, ", line {line}")?;
        }
        if !self.path.is_empty() {
            write!(f, ": {}", self.path)?;
        }
        write!(f, ": {}", self.message)
    }
}

impl core::error::Error for Problem {}
