//! User names and passwords. Files are read at each use, so a changed Secret needs no restart.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use husk_guest::warn;

const MAX_LEN: usize = u16::MAX as usize;

/// The user name or the password for the broker.
#[derive(Clone)]
pub(crate) struct Credential {
    pub(crate) value: Option<String>,
    pub(crate) file: Option<PathBuf>,
}

impl Credential {
    /// Returns whether the file has another value than at the last reload.
    pub(crate) fn has_changed(&self) -> bool {
        self.file.as_deref().and_then(|path| read(path).ok()).is_some_and(|value| Some(value) != self.value)
    }

    /// Returns the current value, or the previous one while the file is unreadable.
    pub(crate) fn reload(&mut self) -> Option<String> {
        if let Some(path) = &self.file {
            match read(path) {
                Ok(value) => self.value = Some(value),
                Err(cause) => warn!("cannot read {}: {cause}; using its last value; check the Secret", path.display()),
            }
        }
        self.value.clone()
    }
}

/// Returns the text of a file without its byte order mark and final line break.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    let text = io::read_to_string(File::open(path)?.take(2 * MAX_LEN as u64))?;
    let value = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    if value.is_empty() || value.len() > MAX_LEN {
        return Err(io::Error::new(ErrorKind::InvalidData, "the value must have 1 to 65535 bytes"));
    }
    Ok(value.into())
}

/// Returns whether a name can be a key of a Secret. This excludes paths and the hidden entries of its volume.
pub(crate) fn is_user_name(name: &str) -> bool {
    (1..=253).contains(&name.len())
        && !name.starts_with('.')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Returns whether a directory has a file with this user's name and password.
pub(crate) fn verify(directory: &Path, user: &str, password: &[u8]) -> io::Result<bool> {
    if !is_user_name(user) {
        return Ok(false);
    }

    let expected = match read(&directory.join(user)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        expected => expected?,
    };

    // The duration must not reveal the position of the first difference.
    let difference = expected.bytes().zip(password).fold(0, |sum, (left, right)| sum | (left ^ right));
    Ok(std::hint::black_box(difference) == 0 && expected.len() == password.len())
}
