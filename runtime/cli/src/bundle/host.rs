//! The node whose bundles a subcommand manages: this machine's data directory, or a remote agent.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use husk_images::Order;
use husk_images::bundle::{Effect, Release, Report};

use crate::client::bundles::ImportOptions;
use crate::client::failure::Failure;

/// Flags that select the node.
#[derive(Args)]
pub(super) struct HostArgs {
    /// Use a remote agent instead of a data directory, with a file from `husk kubeconfig` (default: $HUSK_KUBECONFIG,
    /// unless a data directory or a configuration is given)
    #[arg(long, value_name = "FILE")]
    #[cfg(all(feature = "cluster", feature = "tools"))]
    kubeconfig: Option<std::path::PathBuf>,
    #[command(flatten)]
    #[cfg(target_os = "linux")]
    node: super::node::NodeArgs,
}

/// The operations on the bundles of a node.
pub(super) trait Host {
    fn import(&self, path: &Path, options: ImportOptions<'_>) -> Result<Report, Error>;

    fn list(&self) -> Result<Vec<Release>, Error>;

    fn remove(&self, name: &str) -> Result<Effect, Error>;

    /// Records a command about a bundle, and returns its release.
    fn request(&self, name: &str, order: Order) -> Result<Release, Error>;

    /// Returns the interval at which `--wait` lists the bundles.
    fn poll_interval(&self) -> Duration;

    /// Returns the time after which `--wait` concludes that no agent is running, if that is possible.
    fn agent_timeout(&self) -> Option<Duration> {
        None
    }
}

/// The failure of an operation.
pub(super) enum Error {
    Local(anyhow::Error),
    #[cfg_attr(not(all(feature = "cluster", feature = "tools")), expect(dead_code))]
    Remote(Failure),
}

#[cfg(all(feature = "cluster", feature = "tools"))]
impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::Remote(failure)
    }
}

#[cfg(all(feature = "cluster", feature = "tools"))]
impl Host for crate::client::bundles::BundleClient {
    fn import(&self, path: &Path, options: ImportOptions<'_>) -> Result<Report, Error> {
        Ok(self.install(path, options)?)
    }

    fn list(&self) -> Result<Vec<Release>, Error> {
        Ok(self.installed()?)
    }

    fn remove(&self, name: &str) -> Result<Effect, Error> {
        Ok(self.uninstall(name)?)
    }

    fn request(&self, name: &str, order: Order) -> Result<Release, Error> {
        Ok(self.command(name, order)?)
    }

    fn poll_interval(&self) -> Duration {
        Duration::from_secs(1)
    }
}

impl HostArgs {
    /// Runs a subcommand against the selected node. An error has the same exit code for either kind.
    pub(super) fn run(&self, work: &dyn Fn(&dyn Host) -> Result<ExitCode, Error>) -> anyhow::Result<ExitCode> {
        match work(&*self.host()?) {
            Ok(code) => Ok(code),
            Err(Error::Local(error)) => Err(error),
            Err(Error::Remote(failure)) => {
                failure.report();
                Ok(ExitCode::from(crate::BAD_INPUT))
            }
        }
    }

    /// Returns the kubeconfig of the flag, or that of the environment if no flag selects a node.
    #[cfg(all(feature = "cluster", feature = "tools"))]
    fn kubeconfig(&self) -> Option<std::path::PathBuf> {
        #[cfg(target_os = "linux")]
        if self.node.is_given() {
            return self.kubeconfig.clone();
        }
        self.kubeconfig.clone().or_else(crate::client::connection::default_kubeconfig)
    }

    fn host(&self) -> anyhow::Result<Box<dyn Host>> {
        #[cfg(all(feature = "cluster", feature = "tools"))]
        if let Some(kubeconfig) = self.kubeconfig() {
            return Ok(Box::new(crate::client::bundles::BundleClient::for_kubeconfig(kubeconfig)?));
        }

        #[cfg(target_os = "linux")]
        return Ok(Box::new(super::local::DataDir::open(self.node.settings()?)?));
        #[cfg(not(target_os = "linux"))]
        anyhow::bail!("only a Linux machine can be a node; select a remote one with --kubeconfig")
    }
}
