//! `husk selftest`: checks whether this machine suits the agent.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use husk_init::HostTest;

use crate::INSTALLED_CONFIG;
use crate::out::{out, printable};

/// Text that follows the options in `--help`.
pub(crate) const HELP: &str = "\
The report covers the kernel, the page size, the address space, the data directory and each declared peripheral. It contains no
secret.

No pod is disturbed. The test writes 2 MiB to a temporary file, and opens no peripheral: a running agent reports their settings.

Exit code: 0 no check failed, 1 one failed, 2 bad input.

Examples:
  sudo husk selftest
  husk selftest --config config.yaml";

/// Arguments of `husk selftest`.
#[derive(Args)]
pub(crate) struct Selftest {
    /// The agent's configuration file (default for root: /etc/husk/config.yaml, if it exists)
    #[arg(long, value_name = "FILE", env = "HUSK_CONFIG")]
    config: Option<PathBuf>,
    /// The agent's data directory
    #[arg(long, value_name = "DIR", env = "HUSK_DATA_DIR")]
    data_dir: Option<PathBuf>,
    /// The agent's Unix socket
    #[arg(long, value_name = "PATH", env = "HUSK_SOCKET")]
    socket: Option<PathBuf>,
}

impl Selftest {
    /// Prints the report.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let installed = Some(Path::new(INSTALLED_CONFIG));
        let installed = installed.filter(|path| rustix::process::geteuid().is_root() && path.exists());
        let husk = self.config.as_deref().or(installed).map(crate::config::read).transpose()?.unwrap_or_default().husk;

        let test = HostTest {
            data_dir: &self.data_dir.or(husk.data_dir).unwrap_or_else(husk_agent::default_data_dir),
            cache_dir: husk.cache_dir.as_deref(),
            socket: &self.socket.or(husk.socket).unwrap_or_else(husk_agent::default_socket),
            declared: &husk.devices,
        };
        let failures = test.run(&mut |line| out(printable(&line)));
        Ok(if failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}
