//! The agent's reading of configuration files and credentials, for process 1 of a board.

use std::io;
use std::path::{Path, PathBuf};

use husk_apiserver::Credentials;
use husk_node::host::peripherals::config::PeripheralConfiguration;

use crate::Configuration;
use crate::managed::{override_by, read_as_json};

/// The names of the files in a directory of API credentials.
pub const CREDENTIAL_FILES: [&str; 3] = [Credentials::CERTIFICATE, Credentials::KEY, Credentials::TOKENS];

/// Checks that the API could be served with the credentials in a directory.
pub fn check_credentials(dir: &Path) -> io::Result<()> {
    Credentials::read(dir).map(drop)
}

/// Merges two configuration files as a settings document is merged. Returns the result and its text.
pub fn merge_files(base: &Path, overrides: &Path) -> Result<(Configuration, String), String> {
    let mut merged = read_as_json(base)?;
    override_by(&mut merged, read_as_json(overrides)?);

    let text = merged.to_string();
    match Configuration::from_yaml(&text) {
        Ok(config) => Ok((config, text)),
        // Only an error from the file itself has the right line.
        Err(error) => Err(Configuration::read(overrides).map_or_else(|own| own.to_string(), |_| error.to_string())),
    }
}

/// Returns the paths of the serial ports of peripherals and of microcontrollers.
pub fn serial_ports(config: &Configuration) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for peripheral in config.husk.devices.named.0.values() {
        if let PeripheralConfiguration::Serial(port) = peripheral {
            paths.push(port.path.clone());
        }
    }

    for node in &config.husk.microcontrollers.nodes {
        paths.extend(node.device.as_deref().and_then(|device| device.strip_prefix("serial:")).map(PathBuf::from));
    }
    paths
}
