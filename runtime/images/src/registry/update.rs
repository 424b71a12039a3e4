//! The rules for downloading an update, which are the same for a Linux board and for its microcontrollers.

use std::io;
use std::path::Path;

use husk_util::{METERED_FILE, Uplink};

use crate::{HttpFile, METERED_DOWNLOADS};

/// Opens the URL of an update at `offset`.
///
/// # Errors
/// Fails without any traffic if the uplink is metered, unless `update.downloadWhenMetered` is set.
pub fn open_update(url: &str, offset: u64, uplink: &Uplink) -> io::Result<HttpFile> {
    // `uplink.metered` does not count, because such a node has no cheaper interface to wait for.
    check_uplink(Path::new(METERED_FILE), Path::new(METERED_DOWNLOADS))?;
    HttpFile::open_via(uplink, url, offset)
}

/// Fails if the marker file `metered` exists and `allowed` does not.
fn check_uplink(metered: &Path, allowed: &Path) -> io::Result<()> {
    if metered.exists() && !allowed.exists() {
        let message = "the uplink is metered; wait for another one, or set update.downloadWhenMetered in board.yaml";
        return Err(io::Error::other(message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metered_uplink_needs_permission() {
        let dir = tempfile::tempdir().expect("a directory");
        let present = dir.path();
        let absent = &present.join("absent");

        assert!(check_uplink(absent, absent).is_ok());
        assert!(check_uplink(present, present).is_ok());
        assert!(check_uplink(present, absent).is_err_and(|error| error.to_string().contains("downloadWhenMetered")));
    }
}
