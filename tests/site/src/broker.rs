//! The cloud: mosquitto with mutual TLS, and a subscriber that records every message.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use husk_control_plane::{Authority, Issued, Process};
use husk_test_support::ports;
use serde_json::json;

use crate::program;
use crate::wait::{read_log, wait_for_log};

/// The name by which the gateway connects.
const NAME: &str = "broker.site.test";

/// A running broker that accepts only clients with a certificate from its CA.
pub struct Broker {
    dir: PathBuf,
    port: u16,
    ca: String,
    gateway: Issued,
    _processes: Vec<Process>,
}

impl Broker {
    /// Starts the broker and the subscriber, with their files in `dir`.
    pub fn start(dir: &Path) -> Result<Self> {
        let authority = Authority::generate();
        let mut broker = Self {
            dir: dir.to_owned(),
            port: ports::reserve(),
            ca: authority.own().certificate,
            gateway: authority.issue("gateway", &[], None),
            _processes: Vec::new(),
        };

        fs::write(dir.join("ca.crt"), &broker.ca)?;
        for (name, hosts) in [("broker", &[NAME, "127.0.0.1"][..]), ("operator", &[])] {
            let issued = authority.issue_for(hosts, name, &[], None);
            fs::write(dir.join(name).with_extension("crt"), issued.certificate)?;
            fs::write(dir.join(name).with_extension("key"), issued.key)?;
        }

        broker._processes = vec![broker.start_mosquitto()?, broker.start_recorder()?];
        Ok(broker)
    }

    fn start_mosquitto(&self) -> Result<Process> {
        // As root, mosquitto would change to a user that cannot read the keys. Other users are not affected.
        let config = format!(
            "user root\nlog_type all\nmax_queued_messages 0\nlistener {} 127.0.0.1\ncafile ca.crt\n\
             certfile broker.crt\nkeyfile broker.key\nrequire_certificate true\nuse_identity_as_username true\n",
            self.port
        );
        fs::write(self.dir.join("mosquitto.conf"), config)?;

        let mut command = program("mosquitto")?;
        command.args(["-c", "mosquitto.conf"]).current_dir(&self.dir);
        let mosquitto = Process::spawn(command, &self.log());
        wait_for_log(&self.log(), " running")?;
        Ok(mosquitto)
    }

    fn start_recorder(&self) -> Result<Process> {
        // With a persistent session, the recorder misses nothing even if it has to reconnect.
        let mut command = program("mosquitto_sub")?;
        command.args(self.client_args()).args(["-c", "-i", "recorder", "-q", "1", "-v", "-t", "#"]);
        let recorder = Process::spawn(command, &self.dir.join("readings.log"));
        wait_for_log(&self.log(), "Sending SUBACK to recorder")?;
        Ok(recorder)
    }

    fn log(&self) -> PathBuf {
        self.dir.join("mosquitto.log")
    }

    /// Returns the port on loopback.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the arguments with which mosquitto's clients connect.
    pub fn client_args(&self) -> Vec<String> {
        let mut args = vec!["-h".into(), "127.0.0.1".into(), "-p".into(), self.port.to_string()];
        for (flag, file) in [("--cafile", "ca.crt"), ("--cert", "operator.crt"), ("--key", "operator.key")] {
            args.extend([flag.into(), self.dir.join(file).display().to_string()]);
        }
        args
    }

    /// Returns the manifest of the Secret with the gateway's credentials.
    pub fn secret(&self) -> String {
        let files = json!({"ca.crt": self.ca, "tls.crt": self.gateway.certificate, "tls.key": self.gateway.key});
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "broker-tls"}, "stringData": files})
            .to_string()
    }

    /// Returns every message that the broker has received, in order, as its topic, a space and its payload.
    pub fn messages(&self) -> Vec<String> {
        let log = read_log(&self.dir.join("readings.log"));
        log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(String::from).collect()
    }
}
