//! A network namespace with a name server, in which `husk run` starts pods.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use husk_prerequisites::{DNSMASQ, find_program};
use husk_test_support::husk::{self, Run};
use husk_test_support::namespace::is_isolated;
use husk_test_support::peers::Process;
use husk_test_support::wait;
use serde_json::Value;
use tempfile::TempDir;

const NAME_SERVER: &str = "192.0.2.53";
/// The address of `meter.example.com`. The node denies plain connections to the address of a TLS destination.
pub(crate) const METER: &str = "192.0.2.9";
/// The address of the other names in `example.com`, until [`Site::move_to`] changes it.
pub(crate) const FIRST: &str = "192.0.2.7";
pub(crate) const SECOND: &str = "192.0.2.8";

pub(crate) struct Site {
    directory: TempDir,
    dnsmasq: PathBuf,
    name_server: Option<Process>,
}

impl Site {
    /// Returns `None` outside the namespace, or if a prerequisite is missing.
    pub(crate) fn start() -> Option<Self> {
        let dnsmasq = DNSMASQ.check_some(find_program("dnsmasq"))?;
        if !is_isolated() {
            return None;
        }

        let mut site = Self { directory: tempfile::tempdir().expect("a directory"), dnsmasq, name_server: None };
        site.move_to(FIRST);
        Some(site)
    }

    /// Resolves the names in `example.com`, except the meter's, to an address, with a TTL of 0.
    pub(crate) fn move_to(&mut self, address: &str) {
        self.name_server = None;

        let arguments = format!(
            "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --bind-interfaces --local=/#/ \
             --listen-address={NAME_SERVER} --address=/example.com/{address} --local=/example.com/ \
             --address=/meter.example.com/{METER}"
        );
        self.name_server = Some(serve(Command::new(&self.dnsmasq).args(arguments.split(' ')), NAME_SERVER, 53));
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Creates a file and returns its path.
    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).expect("written");
        self.path(name).display().to_string()
    }

    /// Starts `husk run` with the site's name server.
    pub(crate) fn run(&self, manifest: &Path, more: &[&str]) -> Run {
        let resolv_conf = self.write("resolv.conf", &format!("nameserver {NAME_SERVER}\n"));
        let config = self.write("config.yaml", &format!("resolvConf: {resolv_conf}\n"));
        husk::start(manifest, &[more, &["--config", &config]].concat())
    }
}

/// Starts a server, and waits until it accepts TCP connections.
pub(crate) fn serve(command: &mut Command, address: &str, port: u16) -> Process {
    let mut server = Process(command.spawn().expect("the server starts"));

    wait::until(&format!("{command:?} listens"), || {
        assert_eq!(server.0.try_wait().expect("a child"), None, "{command:?} exited");
        TcpStream::connect((address, port)).ok()
    });
    server
}

/// Waits for the next log line that contains a text.
pub(crate) fn until_logged(run: &mut Run, text: &str) {
    run.wait_for(|object| object["type"] == "log" && object["text"].as_str().is_some_and(|line| line.contains(text)));
}

/// Deletes the pod, and asserts that its container has recovered from all faults without a restart.
pub(crate) fn finish_without_restart(mut run: Run, container: &str) {
    run.interrupt();
    let ended = run.finish();
    let exit_code = &ended.terminated(container)["exitCode"];
    let restarts = &ended.container(container)["restartCount"];
    assert_eq!((exit_code, restarts), (&Value::from(143), &Value::from(0)), "{:#?}", ended.log(container));
}
