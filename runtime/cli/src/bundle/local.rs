//! Manages the bundles in a data directory, whether or not its agent is running.

use std::cell::OnceCell;
use std::path::Path;
use std::time::Duration;

use anyhow::anyhow;
use husk_apiserver::ManifestKinds;
use husk_images::bundle::{
    BundleError, BundleHeader, Effect, Installer, ObjectId, Outcome, Release, Report, SavedStatus, Trust, installed,
};
use husk_images::{Order, StoreError};

use super::host::{Error, Host};
use super::node::Settings;
use crate::agent_user::act_as_agent;
use crate::client::bundles::{BundleClient, ImportOptions, Purpose};
use crate::out::warn;

/// Time within which a running agent notices an import, also on a slow board.
const AGENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The data directory of an agent on this machine.
pub(super) struct DataDir {
    settings: Settings,
    /// The trusted keys. They are read once, so that each invalid one causes one warning.
    trust: OnceCell<Trust>,
}

impl DataDir {
    /// Makes this process act as the directory's user.
    pub(super) fn open(settings: Settings) -> anyhow::Result<Self> {
        act_as_agent(&settings.data_dir)?;
        Ok(Self { settings, trust: OnceCell::new() })
    }

    fn trust(&self) -> anyhow::Result<&Trust> {
        if let Some(trust) = self.trust.get() {
            return Ok(trust);
        }

        let trust = self.settings.trust()?;
        Ok(self.trust.get_or_init(|| trust))
    }

    /// Fails if a bundle would replace one whose digest is not among `digests`.
    fn check_not_superseded(&self, path: &Path, digests: &str) -> Result<(), BundleError> {
        let name = BundleHeader::open(path)?.name;
        let installed = installed(&self.settings.data_dir)?;

        match installed.iter().any(|bundle| bundle.name == name && !digests.contains(&bundle.digest.hex())) {
            true => {
                let detail = "a later bundle of its name has arrived since it was rejected: plug the drive in again to import it";
                Err(StoreError::Refused { path: path.into(), detail: detail.into() }.into())
            }
            false => Ok(()),
        }
    }

    fn agent(&self) -> Option<BundleClient> {
        BundleClient::for_socket(SavedStatus::load(&self.settings.data_dir).socket?.into()).ok()
    }

    /// Returns the problems that a running agent finds in the dry run of a bundle.
    #[cfg(all(feature = "cluster", feature = "tools"))]
    fn ask_agent(&self, path: &Path, options: ImportOptions<'_>) -> Vec<String> {
        match self.agent().map(|agent| agent.install(path, options)) {
            Some(Ok(report)) => report.effect.problems,
            _ => {
                warn("no agent has checked that the release can start; start the agent, with the same keys");
                Vec::new()
            }
        }
    }

    #[cfg(not(all(feature = "cluster", feature = "tools")))]
    fn ask_agent(&self, _: &Path, _: ImportOptions<'_>) -> Vec<String> {
        warn("this build cannot check that the release can start; run the command on a workstation, with --kubeconfig");
        Vec::new()
    }

    /// Calls `work` with an installer that asks the directory's agent for the objects that come from other sources.
    fn with_installer<T>(&self, work: impl FnOnce(Installer<'_>) -> T) -> T {
        let data_dir = &self.settings.data_dir;
        let agent = self.agent();

        let owner_of = |id: &ObjectId| agent.as_ref()?.owner_of(id);
        work(Installer {
            data_dir,
            node: &self.settings.node(),
            catalog: Some(&ManifestKinds),
            owner_of: &owner_of,
            installed: None,
            order: Order::Run,
        })
    }
}

impl Host for DataDir {
    fn import(&self, path: &Path, options: ImportOptions<'_>) -> Result<Report, Error> {
        let trust = self.trust().map_err(Error::Local)?.clone().allow_downgrade(options.allow_downgrade);
        let trust = if options.signed_only { trust.signed_only(true) } else { trust };

        let result = self.with_installer(|installer| match options.purpose {
            Purpose::Compare => installer.dry_run(path, &trust, &|_, _| self.ask_agent(path, options)),
            Purpose::Import | Purpose::Follow | Purpose::Unattended => {
                options.replaces_only.map_or(Ok(()), |digests| self.check_not_superseded(path, digests))?;
                Installer { order: options.order, ..installer }.import(path, &trust)
            }
        });
        let result = result.map(|(taken, effect)| Report::new(&taken, effect));

        if options.purpose == Purpose::Unattended {
            let outcome =
                result.as_ref().map_or_else(|error| Outcome::refused(error), |it| Outcome::imported(path, it));
            if let Err(error) = outcome.leave(&self.settings.data_dir) {
                warn(format_args!("this import gets no event: {error}"));
            }
        }
        Ok(result?)
    }

    fn list(&self) -> Result<Vec<Release>, Error> {
        let data_dir = &self.settings.data_dir;
        Ok(SavedStatus::load(data_dir).installed(data_dir).map_err(BundleError::from)?)
    }

    fn remove(&self, name: &str) -> Result<Effect, Error> {
        self.with_installer(|installer| installer.remove(name, &Trust::default()))?.ok_or_else(|| absent(name))
    }

    fn request(&self, name: &str, order: Order) -> Result<Release, Error> {
        let status = SavedStatus::load(&self.settings.data_dir);
        self.with_installer(|installer| installer.request(name, order, &status, &Trust::default()))?
            .ok_or_else(|| absent(name))
    }

    fn poll_interval(&self) -> Duration {
        Duration::from_millis(250)
    }

    fn agent_timeout(&self) -> Option<Duration> {
        Some(AGENT_TIMEOUT)
    }
}

fn absent(name: &str) -> Error {
    Error::Local(anyhow!("no bundle `{}`; list installed bundles with `husk bundle ls`", name.escape_debug()))
}

impl From<BundleError> for Error {
    fn from(error: BundleError) -> Self {
        Self::Local(error.into())
    }
}
