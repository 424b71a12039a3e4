//! An HTTP proxy that requires a password.

use std::fs;
use std::process::Command;

use husk_prerequisites::{TINYPROXY, find_program};
use husk_test_support::ports;
use tempfile::TempDir;

use crate::{Process, wait_for};

/// A running tinyproxy.
pub struct Proxy {
    address: String,
    _process: Process,
    dir: TempDir,
}

impl Proxy {
    /// The password in [`url`](Self::url).
    pub const PASSWORD: &str = "proxy-password";

    /// Starts a proxy on a local address. Returns `None` if the program is not installed.
    pub fn start(ip: &str) -> Option<Self> {
        let mut command = Command::new(TINYPROXY.check_some(find_program("tinyproxy"))?);

        let dir = tempfile::tempdir().expect("a directory");
        let port = ports::reserve();
        let config = dir.path().join("config");
        fs::write(&config, format!("Listen {ip}\nPort {port}\nBasicAuth plant {}\n", Self::PASSWORD)).expect("written");
        command.arg("-d").arg("-c").arg(config);

        let proxy =
            Self { address: format!("{ip}:{port}"), _process: Process::spawn(command, &dir.path().join("log")), dir };
        wait_for("the proxy", || proxy.log().contains("Accepting connections").then_some(()));
        Some(proxy)
    }

    /// Returns its host and port.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns its URL, with the credentials.
    pub fn url(&self) -> String {
        format!("http://plant:{}@{}", Self::PASSWORD, self.address)
    }

    /// Returns its log, which has the first line of each request.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}
