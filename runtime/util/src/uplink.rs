//! The way in which this process reaches other machines on its own behalf, as opposed to that of a guest.

use std::path::Path;
use std::sync::OnceLock;

/// Path of the file that exists on a board while its traffic takes a metered interface.
pub const METERED_FILE: &str = "/run/husk-board/metered";

static PROXY: OnceLock<OwnProxy> = OnceLock::new();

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

impl OwnProxy {
    /// Makes this the result of [`own_proxy`]. Like the environment, it is set once when the process starts.
    pub fn install(self) {
        if !self.http.is_empty() || !self.https.is_empty() {
            PROXY.get_or_init(|| self);
        }
    }
}

/// Returns the proxy to try first. A caller then tries without it, because another uplink may not reach it.
pub fn own_proxy() -> Option<&'static OwnProxy> {
    PROXY.get()
}

/// Returns whether this is a board whose traffic takes a metered interface.
pub fn is_metered() -> bool {
    Path::new(METERED_FILE).exists()
}
