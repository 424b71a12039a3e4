//! Certificates for mutual TLS.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::mqtt::ServerFiles;
use crate::peers::Certificates;

/// A certificate for the server `broker` and one for a client, each from its own CA.
pub struct Pki {
    /// The certificate for `broker`, with its CA.
    pub server: Certificates,
    /// The certificate for `gateway`, with its CA.
    pub client: Certificates,
    directory: PathBuf,
}

impl Pki {
    /// Creates the certificates and writes them to `server/` and `client/` in the directory.
    pub fn new(directory: &Path) -> Self {
        let pki = Self {
            server: Certificates::new("broker"),
            client: Certificates::new("gateway"),
            directory: directory.into(),
        };
        for (name, certificates) in [("server", &pki.server), ("client", &pki.client)] {
            fs::create_dir_all(directory.join(name)).expect("a directory");
            certificates.write(&directory.join(name));
        }
        pki
    }

    /// Returns the client's files by name.
    pub fn files(&self) -> Value {
        let read = |path| fs::read_to_string(self.directory.join(path)).expect("readable");
        json!({"ca.crt": read("server/ca.pem"), "tls.crt": read("client/server.pem"), "tls.key": read("client/key.pem")})
    }

    /// Returns the paths of the server's files.
    pub fn server_files(&self) -> ServerFiles {
        ServerFiles {
            certificate: self.directory.join("server/server.pem"),
            key: self.directory.join("server/key.pem"),
            client_ca: self.directory.join("client/ca.pem"),
        }
    }

    /// Returns the settings of a mosquitto listener that requires the client's certificate.
    pub fn listener(&self, address: &str) -> String {
        let directory = self.directory.display();
        format!(
            "listener 8883 {address}\nrequire_certificate true\ncafile {directory}/client/ca.pem\n\
             certfile {directory}/server/server.pem\nkeyfile {directory}/server/key.pem\n"
        )
    }
}

/// Returns the manifest of a Secret with these files.
pub fn secret(name: &str, files: &Value) -> String {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": files}).to_string()
}
