//! Gives a board a host name of its own before it joins a cluster. All boards that are flashed with one image have the
//! same default name, and would otherwise act as one Node.

use std::ffi::CStr;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use husk_util::{is_disk_fault, spare};

use crate::journal::log;
use crate::network;
use crate::paths::DATA;

/// The host name in the image's `board.yaml`.
const DEFAULT: &CStr = c"husk";
/// File on the data partition that holds the generated name.
const FILE: &str = "hostname";
/// A generated name is this prefix and eight hexadecimal digits.
const PREFIX: &str = "husk-";

/// Returns whether the board has the host name of its image.
pub(crate) fn is_default() -> bool {
    rustix::system::uname().nodename() == DEFAULT
}

/// Applies the name of `board.yaml`. If that is the default, a name that was generated earlier replaces it.
pub(crate) fn set(configured: Option<&str>) {
    if let Some(name) = configured
        && let Err(error) = rustix::system::sethostname(name.as_bytes())
    {
        log(format_args!("{name}: cannot set the hostname: {error}"));
    }
    if let Some(name) = stored(&Path::new(DATA).join(FILE)).filter(|_| is_default()) {
        let _ = rustix::system::sethostname(name.as_bytes());
    }
}

/// Generates, stores and applies a name. Returns whether that succeeded.
pub(crate) fn generate() -> bool {
    let applied = store_new(&Path::new(DATA).join(FILE)).and_then(|name| {
        // The name must survive a power cut if the certificate for it does.
        rustix::fs::sync();
        rustix::system::sethostname(name.as_bytes())?;
        network::announce_hostname();
        Ok(name)
    });
    match &applied {
        Ok(name) => log(format_args!("board.yaml sets no `hostname`, so the board joins as {name}")),
        Err(error) => log(format_args!("cannot generate a host name: {error}; set `hostname` in board.yaml")),
    }
    applied.is_ok()
}

/// Returns the name in a file, unless a power cut has left it incomplete.
fn stored(file: &Path) -> Option<String> {
    let text = fs::read_to_string(file).ok()?;
    let digits = text.trim_end().strip_prefix(PREFIX)?;
    (digits.len() == 8 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())).then(|| text.trim_end().into())
}

fn store_new(file: &Path) -> io::Result<String> {
    // An unreadable file may hold the name under which the board has joined.
    if let Some(error) = fs::read(file).err().filter(is_disk_fault) {
        return Err(error);
    }

    // Unlike /dev/urandom, this device waits until the kernel has gathered entropy.
    let mut random = [0; 4];
    File::open("/dev/random")?.read_exact(&mut random)?;
    let name = format!("{PREFIX}{:08x}", u32::from_le_bytes(random));
    spare::update(file, || fs::write(file, format!("{name}\n")))?;
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_name_is_restored() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join(FILE);
        assert_eq!(stored(&file), None);
        let name = store_new(&file).expect("stored");
        assert_eq!(stored(&file), Some(name));
        for damaged in ["", "husk-", "husk-12ab", "husk-\0\0\0\0\0\0\0\0\n"] {
            fs::write(&file, damaged).expect("written");
            assert_eq!(stored(&file), None, "{damaged:?}");
        }
    }
}
