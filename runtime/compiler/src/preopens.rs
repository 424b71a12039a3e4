//! The evidence that a program selects preopened directories by position.
//!
//! The compiler records it in the name of an export, so that a node without a compiler reads it from precompiled code.

#[cfg(feature = "compile")]
pub(crate) mod analysis;

/// The descriptor of the first preopened directory.
pub const FIRST_PREOPEN: u32 = 3;

/// Prefix of the export that holds a [`Usage`], which follows as a hexadecimal number.
const MARKER: &str = "husk-preopens-x";

/// The evidence that a program selects preopened directories by position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Whether the program has no code that matches a path against the names of the directories.
    pub ignores_names: bool,
    /// Bit `n` is set if the program uses the constant descriptor `n + 3` as a directory.
    pub positions: u32,
}

impl Usage {
    /// Reads the marker among the exports of compiled code. Releases 1 and 2 wrote none.
    pub fn from_exports<'a>(mut names: impl Iterator<Item = &'a str>) -> Self {
        let bits = names.find_map(|name| u64::from_str_radix(name.strip_prefix(MARKER)?, 16).ok()).unwrap_or(0);
        Self { ignores_names: bits & 1 == 1, positions: (bits >> 1) as u32 }
    }

    /// Returns the name of the export that records this usage, unless there is nothing to record.
    #[cfg(feature = "compile")]
    pub(crate) fn marker(self) -> Option<String> {
        let bits = (u64::from(self.positions) << 1) | u64::from(self.ignores_names);
        (bits != 0).then(|| format!("{MARKER}{bits:x}"))
    }
}
