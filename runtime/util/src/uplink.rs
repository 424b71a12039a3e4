//! The way in which this process reaches other machines on its own behalf, as opposed to that of a guest.

mod addresses;

use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

pub use self::addresses::AddressBook;
use crate::limited::read_file_limited;

/// Maximum size of a CA file in bytes. A full set of public root certificates is about a quarter of this.
const MAX_ROOTS_BYTES: u64 = 1 << 20;

/// Path of the file that exists on a board while its traffic takes a metered interface.
pub const METERED_FILE: &str = "/run/husk-board/metered";

/// The settings that every outgoing client of a node takes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Uplink {
    /// The proxy to try first. A client then tries without it, because a fallback interface may not reach it.
    pub proxy: Option<OwnProxy>,
    /// The PEM files with the client's CAs. A client whose server has a setting for its CA gets its uplink from
    /// [`trusting`](Self::trusting).
    pub roots: Vec<PathBuf>,
    /// Whether idle traffic is reduced on every interface.
    pub metered: bool,
    /// The addresses at which the cluster is reached.
    pub addresses: AddressBook,
}

impl Uplink {
    /// Returns whether traffic is expensive now, by the setting or by the interface that a board is using.
    pub fn is_metered(&self) -> bool {
        self.metered || has_metered_interface()
    }

    /// Returns this uplink with the roots in `ca_file` in place of its own.
    #[must_use]
    pub fn trusting(&self, ca_file: Option<&Path>) -> Self {
        Self { roots: ca_file.into_iter().map(Path::to_owned).collect(), ..self.clone() }
    }

    /// Returns the certificates of the `roots` in PEM, or `None` if there are no roots. An error names its file.
    pub fn read_roots(&self) -> io::Result<Option<String>> {
        let mut all: Option<String> = None;
        for path in &self.roots {
            // Opening a FIFO would block.
            let bytes = fs::metadata(path).and_then(|metadata| match metadata.is_file() {
                true => read_file_limited(path, MAX_ROOTS_BYTES),
                false => Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file")),
            });
            let bytes = bytes.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
            all.get_or_insert_default().push_str(&husk_text::pem::normalize(&bytes));
        }
        Ok(all)
    }

    /// Returns the certificates in those of the `roots` that are readable, in PEM.
    pub fn readable_roots(&self) -> String {
        self.roots.iter().flat_map(fs::read).map(|file| husk_text::pem::normalize(&file)).collect()
    }
}

/// The proxies of the configuration, in the syntax of the environment variables. An empty string means none.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct OwnProxy {
    /// The proxy for `http` URLs.
    pub http: String,
    /// The proxy for `https` URLs and for the cluster.
    pub https: String,
    /// The destinations that are reached without one.
    pub no_proxy: String,
}

/// Omits the URLs, which may contain a password.
impl fmt::Debug for OwnProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnProxy").finish_non_exhaustive()
    }
}

/// Returns whether this is a board whose traffic takes a metered interface.
pub fn has_metered_interface() -> bool {
    Path::new(METERED_FILE).exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_with_a_ca_setting_inherits_no_roots() {
        let node = Uplink { roots: vec!["/missing/updates.pem".into()], metered: true, ..Uplink::default() };
        assert!(node.trusting(None).read_roots().is_ok_and(|roots| roots.is_none()));

        let own = node.trusting(Some(Path::new("/missing/own.pem")));
        assert!(own.metered);
        assert!(own.read_roots().is_err_and(|error| error.to_string().starts_with("/missing/own.pem: ")));
    }
}
