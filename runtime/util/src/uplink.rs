//! The way in which this process reaches other machines on its own behalf, as opposed to that of a guest.

use std::fmt;
use std::path::{Path, PathBuf};

/// Path of the file that exists on a board while its traffic takes a metered interface.
pub const METERED_FILE: &str = "/run/husk-board/metered";

/// The settings that every outgoing client of a node takes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Uplink {
    /// The proxy to try first. A client then tries without it, because a fallback interface may not reach it.
    pub proxy: Option<OwnProxy>,
    /// PEM files that are trusted besides the system's roots. They do not apply to the kinds of servers that have a
    /// setting for their CA: clusters, relays, registries and OTLP receivers.
    pub roots: Vec<PathBuf>,
    /// Whether idle traffic is reduced on every interface.
    pub metered: bool,
}

impl Uplink {
    /// Returns whether traffic is expensive now, by the setting or by the interface that a board is using.
    pub fn is_metered(&self) -> bool {
        self.metered || has_metered_interface()
    }

    /// Returns the certificates in those of the `roots` that are readable, in PEM.
    pub fn read_roots(&self) -> String {
        self.roots.iter().flat_map(std::fs::read).map(|file| husk_text::pem::normalize(&file)).collect()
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
