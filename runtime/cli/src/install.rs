//! `husk install`: writes a systemd unit that starts the agent at boot and supervises it.
//!
//! A new unit is confined and has an unprivileged user. An existing one is edited, and keeps all that no flag changes.

mod groups;
mod service_user;
mod unit;

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use husk_agent::Configuration;
use husk_util::{Durability, FileMode, Replacement, parent_dir};

use self::service_user::{DEFAULT_USER, ServiceUser};
use self::unit::{Service, UnitFile, quote, unquote, words};
use crate::INSTALLED_CONFIG;
use crate::agent::{DISK_FAILED, parse_uptime};
use crate::out::out;

/// Name of the unit.
const UNIT: &str = "husk.service";
/// The directory of the administrator's system units.
const SYSTEM_UNITS: &str = "/etc/systemd/system";
/// The directory in which the Debian package installs its unit.
const PACKAGE_UNITS: &str = "/lib/systemd/system";
/// The drop-in with the changes to the package's unit. A copy of that unit would hide its later versions.
const DROP_IN: &str = "install.conf";

/// The unit of the Debian package, which is also the template for `husk install`. It has no `TimeoutStopSec`, because a
/// stopping agent extends the timeout itself to cover the configured grace period.
const PACKAGED_UNIT: &str = include_str!("../../../packaging/husk.service");

pub(crate) const HELP: &str = "\
A new service is confined, and runs as the user husk with the groups of the configured peripherals. Without root, it is a
user unit. An existing service, also that of the Debian package, keeps every setting that no flag changes. Repeat the
command after you have configured another kind of peripheral.

Examples:
  sudo husk install
  sudo husk install --service-user --group video";

/// Arguments of `husk install`.
#[derive(Args)]
pub(crate) struct Install {
    /// Configuration file to start the agent with (default for a new system unit: /etc/husk/config.yaml, if it exists)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Write the unit to this directory instead of systemd's default
    #[arg(long, value_name = "DIR")]
    units: Option<PathBuf>,
    /// Print the file instead of writing it
    #[arg(long)]
    print: bool,
    /// Run the agent as this system user, which is created, or as `root` (default for a new service: husk)
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = DEFAULT_USER)]
    service_user: Option<String>,
    /// Add this supplementary group to those of the peripherals; may be repeated
    #[arg(long = "group", value_name = "NAME")]
    groups: Vec<String>,
    /// Reboot the machine when the data directory's disk has failed, at most once in this time (default: 1h)
    #[arg(long, value_name = "INTERVAL", num_args = 0..=1, default_missing_value = "1h", value_parser = parse_interval)]
    reboot_on_disk_failure: Option<Duration>,
}

/// The instance of systemd that runs a unit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Manager {
    System,
    User,
}

impl Install {
    /// Writes the unit.
    pub(crate) fn run(&self) -> Result<ExitCode> {
        let is_root = rustix::process::geteuid().is_root();
        let manager = if is_root || self.service_user.is_some() { Manager::System } else { Manager::User };
        ensure!(
            is_root || manager == Manager::User || self.print || self.units.is_some(),
            "--service-user: only root can create a user and a system unit; run the command with sudo"
        );

        let mut service = self.service(manager)?;
        let program = std::env::current_exe().context("cannot determine the path of this binary")?;
        let config = self.set_command(&mut service, &program)?;
        // An error in the file is thus reported now, rather than at the next boot.
        let settings = config.as_deref().map(crate::config::read).transpose()?.unwrap_or_default();

        let user = self.set_user(&mut service, &settings)?;
        if let Some(interval) = self.reboot_on_disk_failure {
            ensure!(
                manager == Manager::System,
                "--reboot-on-disk-failure: a user unit cannot reboot the machine; run the command with sudo"
            );
            set_reboot(&mut service, interval);
        }

        let file = service.edited();
        if self.print {
            out(file.text().trim_end());
            return Ok(ExitCode::SUCCESS);
        }

        if let Some(user) = &user {
            // The user comes first, because a unit without it would fail at the next boot.
            let account = user.create(self.units.as_deref())?;
            user.prepare_dirs(account, &settings)?;
            user.warn_about_access(&program, config.as_deref(), &settings);
        }
        write_file(&file.path, &file.text())?;

        let systemctl = if manager == Manager::System { "systemctl" } else { "systemctl --user" };
        out(format_args!("now:  {systemctl} daemon-reload && {systemctl} enable husk && {systemctl} restart husk"));
        if manager == Manager::User {
            out("and:  loginctl enable-linger   (to keep it running after you log out)");
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Returns the existing service, or else a new one.
    fn service(&self, manager: Manager) -> Result<Service> {
        let dir = match (&self.units, manager) {
            (Some(dir), _) => dir.clone(),
            (None, Manager::System) => SYSTEM_UNITS.into(),
            (None, Manager::User) => user_units()?,
        };
        let drop_ins = dir.join(format!("{UNIT}.d"));

        if let Some(unit) = UnitFile::read(&dir.join(UNIT))? {
            return Service::new(unit).with_drop_ins(&drop_ins, None);
        }
        if dir == Path::new(SYSTEM_UNITS)
            && let Some(unit) = UnitFile::read(&Path::new(PACKAGE_UNITS).join(UNIT))?
        {
            return Service::new(unit).with_drop_ins(&drop_ins, Some(DROP_IN));
        }

        let mut text = PACKAGED_UNIT.to_owned();
        if manager == Manager::User || !Path::new(INSTALLED_CONFIG).exists() {
            text = text.replace(&format!(" --config {INSTALLED_CONFIG}"), "");
        }
        if manager == Manager::User {
            text = text.replace("multi-user.target", "default.target");
        }

        let mut service = Service::new(UnitFile::new(dir.join(UNIT), &text));
        service.add("Environment=HUSK_CONFINE=true");
        if manager == Manager::System {
            service_user::switch(&mut service, DEFAULT_USER)?;
        }
        service.with_drop_ins(&drop_ins, None)
    }

    /// Puts the program and `--config` into the service's command line. Returns the configuration file that it has then.
    fn set_command(&self, service: &mut Service, program: &Path) -> Result<Option<PathBuf>> {
        let before = words(service.values("ExecStart").last().copied().unwrap_or_default());
        let Some(subcommand) = before.iter().position(|word| word == "agent").filter(|position| *position > 0) else {
            let path = service.edited().path.display();
            bail!("{path}: its ExecStart does not run `husk agent`; edit the file yourself, or remove it");
        };

        let mut command = before.clone();
        command[subcommand - 1] = quote(program)?;

        let flag = (subcommand..command.len()).find(|n| command[*n].split('=').next() == Some("--config"));
        let (replaced, old) = match flag.map(|n| (n, command[n].split_once('='))) {
            Some((n, Some((_, path)))) => (n..n + 1, Some(path.to_owned())),
            Some((n, None)) => (n..command.len().min(n + 2), command.get(n + 1).cloned()),
            None => (command.len()..command.len(), None),
        };
        let new = self.config.as_deref().map(std::path::absolute).transpose().context("--config: invalid path")?;
        if let Some(path) = &new {
            command.splice(replaced, ["--config".to_owned(), quote(path)?]);
        }

        if command != before {
            service.set("ExecStart", &command.join(" "))?;
        }
        Ok(new.or_else(|| old.as_deref().map(unquote).or_else(|| service.variable("HUSK_CONFIG")).map(PathBuf::from)))
    }

    /// Applies `--service-user` and the groups. Returns the service's user, unless it is root or the caller.
    fn set_user(&self, service: &mut Service, settings: &Configuration) -> Result<Option<ServiceUser>> {
        if let Some(name) = &self.service_user {
            service_user::switch(service, name)?;
        }

        let Some(user) = ServiceUser::from_service(service) else {
            ensure!(self.groups.is_empty(), "--group: the service has no user of its own; add --service-user");
            return Ok(None);
        };
        service_user::grant_access(service, &self.groups, settings)?;
        Ok(Some(user))
    }
}

/// Atomically writes a file and reports it. An existing file keeps its mode, because a unit may hold a password.
fn write_file(path: &Path, text: &str) -> Result<()> {
    let dir = parent_dir(path);
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;

    let existing = fs::metadata(path).ok().filter(fs::Metadata::is_file);
    let mode = existing.map_or(FileMode::DEFAULT, |file| FileMode::Exact(file.mode() & 0o777));
    let written = Replacement::new(path, mode, Durability::New).write(text.as_bytes());
    written.with_context(|| format!("cannot write {}", path.display()))?;

    out(format_args!("wrote {}", path.display()));
    Ok(())
}

/// Makes a service reboot the machine when the agent gives up on its disk.
fn set_reboot(service: &mut Service, interval: Duration) {
    const VARIABLE: &str = "Environment=HUSK_EXIT_ON_DISK_FAILURE=";

    service.remove(VARIABLE);
    service.add(&format!("{VARIABLE}{}s", interval.as_secs()));
    // `FailureAction=` would also reboot after a crash. With `+`, the command runs as root for a service user too.
    service.add(&format!(
        "ExecStopPost=+/bin/sh -c '[ \"$$EXIT_STATUS\" != {DISK_FAILED} ] || systemctl --no-block reboot'"
    ));
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    const MIN_INTERVAL: Duration = Duration::from_secs(300);

    let interval = Some(parse_uptime(text)?).filter(|interval| *interval >= MIN_INTERVAL);
    interval.ok_or_else(|| "leaves no time to log in between reboots; use 5m or more".into())
}

fn user_units() -> Result<PathBuf> {
    let dir = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let config = dir("XDG_CONFIG_HOME").or_else(|| dir("HOME").map(|home| home.join(".config")));
    Ok(config.context("neither XDG_CONFIG_HOME nor HOME is set: pass a directory with --units")?.join("systemd/user"))
}
