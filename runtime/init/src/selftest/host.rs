//! `husk selftest`, for a machine with its own Linux distribution.

use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::Path;

use husk_node::host::peripherals::config::PeripheralSettings;
use husk_util::is_noexec;

use super::peripherals::{self, Status};
use super::{Report, machine, storage};

/// The places that an agent uses. It need not have run yet.
#[derive(Debug)]
pub struct HostTest<'a> {
    /// The data directory.
    pub data_dir: &'a Path,
    /// The directory of compiled code, if that is elsewhere.
    pub cache_dir: Option<&'a Path>,
    /// The socket of the API.
    pub socket: &'a Path,
    /// The peripherals in the configuration.
    pub declared: &'a PeripheralSettings,
}

impl HostTest<'_> {
    /// Passes each line of the report to `write`, and returns the number of failures.
    pub fn run(&self, write: &mut dyn FnMut(String)) -> usize {
        super::run(write, &|report| {
            report.info("system", concat!("husk ", env!("CARGO_PKG_VERSION")));
            machine::test(report);
            self.test_directories(report);
            peripherals::list_device_files(report);
            self.test_peripherals(report);
        })
    }

    fn test_directories(&self, report: &mut Report) {
        let tested = storage::test(nearest_existing(self.data_dir));
        report.check("storage", tested.map(|result| format!("{}: {result}", self.data_dir.display())));

        for dir in [self.data_dir].into_iter().chain(self.cache_dir) {
            if is_noexec(nearest_existing(dir)) {
                let effect = "code is copied into memory and cannot be paged out; mount it with exec to save memory";
                report.warn("code", format_args!("{} is on a noexec file system, so {effect}", dir.display()));
            } else {
                report.check("code", Ok(format!("{} allows executable mappings", dir.display())));
            }
        }
    }

    fn test_peripherals(&self, report: &mut Report) {
        let status = Status::fetch(self.socket);
        let socket = self.socket.display();
        match (&status, UnixStream::connect(self.socket)) {
            (Some(status), _) => status.report(report),
            (None, Err(error)) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => {
                report.info("agent", format_args!("none is running on {socket}"));
            }
            (None, Err(error)) => report.check("agent", Err(format!("{socket}: {error}; run as the agent's user"))),
            (None, Ok(_)) => report.check("agent", Err(format!("it does not respond on {socket}; check its log"))),
        }

        for (name, file) in self.declared.files() {
            if status.as_ref().is_some_and(|status| status.has(name)) {
                continue;
            }

            match file.and_then(|file| file.map_or(Ok(()), |file| check_presence(&file))) {
                Ok(()) => report.warn(
                    "peripheral",
                    format_args!(
                        "{name}: its settings are unchecked; start or restart the agent with this configuration"
                    ),
                ),
                Err(error) => report.check("peripheral", Err(format!("{name}: {error}"))),
            }
        }
    }
}

fn check_presence(file: &Path) -> Result<(), String> {
    let found = file.metadata().map(drop);
    found.map_err(|error| format!("{}: {error}; plug it in, or load its driver", file.display()))
}

/// Returns a directory, or the one in which the agent would create it.
fn nearest_existing(dir: &Path) -> &Path {
    let is_missing = |dir: &Path| dir.try_exists().is_ok_and(|exists| !exists);
    dir.ancestors().find(|dir| !is_missing(dir)).unwrap_or(Path::new("."))
}
