//! `husk image pull`: pulls images from registries into the store.

use std::env;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use clap::Args;
use husk_images::bundle::trusted_keys;
use husk_images::{ImageStore, Imported, Keyring, Progress, Reference, Registries, RegistryAccess, RegistryConfig};

use crate::cells::bytes;
use crate::out::{err, out};
use crate::pull::puller;
use crate::style;

/// Minimum interval between progress updates on a terminal.
const REFRESH: Duration = Duration::from_millis(100);

/// Arguments of `husk image pull`.
#[derive(Args)]
pub(super) struct Pull {
    /// Image references, such as registry.example.com/web:1.0 or web@sha256:…
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// Flags that specify how registries are reached.
#[derive(Args)]
pub(crate) struct RegistryArgs {
    /// Registry credentials in the format of `docker login` (default: Docker's config.json, if it exists)
    #[arg(long, value_name = "FILE")]
    creds_file: Option<PathBuf>,
    /// Use plain HTTP instead of TLS
    #[arg(long, conflicts_with = "ca_file")]
    insecure: bool,
    /// PEM file of CA certificates to verify the registry with, instead of the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Agent configuration file, whose registry settings and credentials are used
    #[arg(long, value_name = "FILE", env = "HUSK_CONFIG")]
    #[cfg(target_os = "linux")]
    config: Option<PathBuf>,
}

impl Pull {
    /// Pulls the images in order. A failure does not stop the remaining ones.
    pub(super) fn run(&self, store: &ImageStore) -> Result<ExitCode> {
        let names: Vec<Reference> = self.names.iter().map(|name| name.parse()).collect::<Result<_, _>>()?;
        let (registries, keys) = (self.registry.registries(&names)?, self.registry.keyring()?);
        let access = self.registry.access()?;
        let data_dir = store.folder().parent().unwrap_or(store.folder());
        let own = trusted_keys(self.registry.configuration()?.trusted_keys.as_deref(), data_dir);
        let trusted = husk_images::managed_keys_or(own, data_dir);
        let mut code = ExitCode::SUCCESS;
        for name in &names {
            match Self::pull_one(store, name, &registries, &keys, &access, &trusted) {
                Ok(Imported { digest, notes, .. }) => {
                    out(format_args!("pulled {name} {digest}"));
                    notes.iter().for_each(|note| err(format_args!("{}: {note}", style::yellow("warning"))));
                }
                Err(error) => {
                    err(format_args!("{}: {error:#}", style::red("error")));
                    code = ExitCode::FAILURE;
                }
            }
        }
        Ok(code)
    }

    fn pull_one(
        store: &ImageStore,
        name: &Reference,
        registries: &Registries,
        keys: &Keyring,
        access: &RegistryAccess,
        trusted: &[PathBuf],
    ) -> Result<Imported> {
        let pull = husk_images::Pull::new(store, name, registries, keys, access)?.with_trusted_keys(trusted);
        let mut progress_line = ProgressLine::new(name);
        let mut progress = |progress| progress_line.progress(progress);
        let pulled = match puller() {
            Some(puller) => puller.run(&pull, &mut progress),
            None => pull.run(&mut progress),
        };
        drop(progress_line);
        Ok(pulled?)
    }
}

/// The settings of the agent's configuration that apply to a pull.
#[derive(Default)]
struct Configured {
    registries: Registries,
    access: RegistryAccess,
    trusted_keys: Option<Vec<PathBuf>>,
}

impl RegistryArgs {
    #[cfg(target_os = "linux")]
    fn configuration(&self) -> Result<Configured> {
        let file = self.config.as_deref().map(crate::config::read).transpose()?.unwrap_or_default();
        Ok(Configured {
            registries: file.registries(),
            access: file.registry_access(),
            trusted_keys: file.husk.trusted_keys,
        })
    }

    #[cfg(not(target_os = "linux"))]
    fn configuration(&self) -> Result<Configured> {
        Ok(Configured::default())
    }

    /// Returns the uplink, the mirrors and the client certificates of the configuration.
    pub(crate) fn access(&self) -> Result<RegistryAccess> {
        Ok(self.configuration()?.access)
    }

    /// Returns the settings for the registries of these images.
    pub(crate) fn registries(&self, names: &[Reference]) -> Result<Registries> {
        let mut registries = self.configuration()?.registries;
        if self.insecure || self.ca_file.is_some() {
            for host in names.iter().map(Reference::registry) {
                registries.known.retain(|known| known.host != host);
                let (insecure, ca_file) = (self.insecure, self.ca_file.clone());
                registries.known.push(RegistryConfig { host: host.to_owned(), insecure, ca_file });
            }
        }
        Ok(registries)
    }

    /// Returns the credentials from `--creds-file`, or else from Docker's file.
    pub(crate) fn keyring(&self) -> Result<Keyring> {
        let mut keys = Keyring::with_helpers();
        match &self.creds_file {
            Some(file) => {
                std::fs::metadata(file).with_context(|| format!("--creds-file {}", file.display()))?;
                keys.add_file(file);
            }
            None => docker_config_path().iter().filter(|file| file.exists()).for_each(|file| keys.add_file(file)),
        }
        Ok(keys)
    }
}

/// Returns the path of the file that `docker login` writes.
fn docker_config_path() -> Option<PathBuf> {
    let dir = |name: &str| env::var_os(name).map(PathBuf::from).filter(|dir| dir.is_absolute());
    let dir = dir("DOCKER_CONFIG").or_else(|| dir("HOME").map(|home| home.join(Path::new(".docker"))));
    dir.map(|dir| dir.join("config.json"))
}

/// A progress line on the terminal, which is erased on drop.
struct ProgressLine<'a> {
    name: &'a Reference,
    is_terminal: bool,
    last_drawn: Option<Instant>,
}

impl<'a> ProgressLine<'a> {
    fn new(name: &'a Reference) -> Self {
        Self { name, is_terminal: io::stderr().is_terminal(), last_drawn: None }
    }

    fn progress(&mut self, Progress { done, total }: Progress) {
        if !self.is_terminal || self.last_drawn.is_some_and(|last| last.elapsed() < REFRESH) {
            return;
        }
        self.last_drawn = Some(Instant::now());
        let percent = u128::from(done) * 100 / u128::from(total.max(1));
        let _ = write!(io::stderr().lock(), "\r\x1b[K{}: {} of {} ({percent} %)", self.name, bytes(done), bytes(total));
    }
}

impl Drop for ProgressLine<'_> {
    fn drop(&mut self) {
        if self.last_drawn.is_some() {
            let _ = write!(io::stderr().lock(), "\r\x1b[K");
        }
    }
}
