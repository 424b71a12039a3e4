//! Traversal of directory trees.

use std::io;
use std::path::PathBuf;

use super::Context;
use super::fs::{self, Info};
use crate::cmdline::Parsed;

/// The symlinks that a traversal follows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Follow {
    Never,
    /// Only the symlink that the traversal starts at.
    Operand,
    Always,
}

impl Follow {
    /// Returns the choice of the last of the flags `-H`, `-L` and `-P`.
    pub(super) fn from_flags(options: &Parsed<'_>, default: Follow) -> Follow {
        match options.last_of("HLP") {
            Some('H') => Follow::Operand,
            Some('L') => Follow::Always,
            Some(_) => Follow::Never,
            None => default,
        }
    }
}

/// A file that a traversal has reached.
#[derive(Clone)]
pub(super) struct Entry {
    /// The name, starting with the operand.
    pub(super) name: String,
    pub(super) path: PathBuf,
    pub(super) info: Info,
    /// Number of directories between the operand and the file.
    pub(super) depth: usize,
    /// Whether this is the second visit of a directory, after its contents.
    pub(super) is_leaving: bool,
}

/// A depth-first traversal in the order of the names. It visits each directory before and after its contents.
pub(super) struct Walk {
    operand: Option<String>,
    follow: Follow,
    /// The open directories, each with its remaining names in reverse order, or `None` before it is read.
    open: Vec<(Entry, Option<Vec<String>>)>,
}

impl Walk {
    pub(super) fn new(operand: &str, follow: Follow) -> Walk {
        Walk { operand: Some(operand.to_owned()), follow, open: Vec::new() }
    }

    /// Skips the contents of the directory that was just entered. Has no effect after any other visit.
    pub(super) fn prune(&mut self) {
        if let Some((_, names)) = self.open.last_mut() {
            names.get_or_insert_default();
        }
    }

    /// Returns the next visit. Files that cannot be read are reported and skipped.
    pub(super) fn next(&mut self, context: &Context<'_>) -> Option<Entry> {
        loop {
            let name = match self.operand.take() {
                Some(operand) => operand,
                None => {
                    let (directory, names) = self.open.last_mut()?;
                    let names = names.get_or_insert_with(|| {
                        let mut names = context.check(&directory.name, fs::list(&directory.path)).unwrap_or_default();
                        names.reverse();
                        names
                    });
                    match names.pop() {
                        Some(name) => fs::join(&directory.name, &name),
                        None => return self.open.pop().map(|(entry, _)| Entry { is_leaving: true, ..entry }),
                    }
                }
            };
            if let Some(entry) = context.check(&name, self.enter(context, &name)) {
                return Some(entry);
            }
        }
    }

    fn enter(&mut self, context: &Context<'_>, name: &str) -> io::Result<Entry> {
        let (path, depth) = (context.path(name)?, self.open.len());
        let follows = self.follow == Follow::Always || (self.follow == Follow::Operand && depth == 0);
        // A dangling symlink is visited as a symlink.
        let info = fs::info(&path, follows).or_else(|_| fs::info(&path, false))?;
        let entry = Entry { name: name.to_owned(), path, info, depth, is_leaving: false };
        if info.is_dir() {
            if follows && self.open.iter().any(|(ancestor, _)| ancestor.info.id == info.id) {
                return Err(io::Error::from_raw_os_error(libc::ELOOP));
            }
            self.open.push((entry.clone(), None));
        }
        Ok(entry)
    }
}
