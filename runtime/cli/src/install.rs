//! `husk install`: writes a systemd unit that starts the agent at boot and supervises it.

mod service_user;

use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use husk_agent::Configuration;
use husk_util::internal::{Durability, FileMode, Replacement};

use self::service_user::ServiceUser;
use crate::agent::{DISK_FAILED, parse_uptime};
use crate::out::out;

/// Name of the unit.
const UNIT: &str = "husk.service";

/// The unit of the Debian package, which is also the template for `husk install`. It has no `TimeoutStopSec`, because a
/// stopping agent extends the timeout itself to cover the configured grace period.
const PACKAGED_UNIT: &str = include_str!("../../../packaging/husk.service");

/// Arguments of `husk install`.
#[derive(Args)]
pub(crate) struct Install {
    /// Configuration file to start the agent with
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Write the unit to this directory instead of systemd's default
    #[arg(long, value_name = "DIR")]
    units: Option<PathBuf>,
    /// Print the unit instead of writing it
    #[arg(long)]
    print: bool,
    /// Create this unprivileged system user and run the agent as it, instead of as root (recommended)
    #[arg(long, alias = "user", value_name = "NAME", num_args = 0..=1, default_missing_value = "husk")]
    service_user: Option<String>,
    /// Give the service this supplementary group, such as `gpio` or `dialout`; may be repeated
    #[arg(long = "group", value_name = "NAME", requires = "service_user")]
    groups: Vec<String>,
    /// Reboot the machine when the data directory's disk has failed, at most once in this time (default: 1h)
    #[arg(long, value_name = "INTERVAL", num_args = 0..=1, default_missing_value = "1h", value_parser = parse_interval)]
    reboot_on_disk_failure: Option<Duration>,
}

impl Install {
    /// Writes the unit.
    pub(crate) fn run(&self) -> Result<ExitCode> {
        let program = std::env::current_exe().context("cannot determine the path of this binary")?;
        let config = self.config.as_deref().map(validated_config).transpose()?;
        let is_root =
            fs::metadata("/proc/self").is_ok_and(|process| std::os::unix::fs::MetadataExt::uid(&process) == 0);
        let user = self.service_user.as_deref().map(|name| ServiceUser::new(name, &self.groups)).transpose()?;
        let is_system = is_root || user.is_some();
        let mut unit = unit(&program, config.as_deref(), is_system)?;
        if let Some(user) = &user {
            unit = user.apply_to(&unit);
        }
        if let Some(interval) = self.reboot_on_disk_failure {
            if !is_system {
                bail!("--reboot-on-disk-failure: a user unit cannot reboot the machine; run the command with sudo");
            }
            unit = with_reboot(&unit, interval);
        }
        if self.print {
            out(unit.trim_end());
            return Ok(ExitCode::SUCCESS);
        }
        if user.is_some() && !is_root && self.units.is_none() {
            bail!("--service-user: only root can create a user and a system unit; run the command with sudo");
        }
        let dir = match (&self.units, is_system) {
            (Some(dir), _) => dir.clone(),
            (None, true) => "/etc/systemd/system".into(),
            (None, false) => user_units()?,
        };
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        if let Some(user) = &user {
            // The user comes first, because a unit without it would fail at the next boot.
            let account = user.create(self.units.as_deref())?;
            let settings = config.as_deref().map(Configuration::read).transpose()?.unwrap_or_default();
            user.prepare_dirs(account, &settings)?;
            user.warn_about_access(&program, config.as_deref(), &settings);
        }
        if user.is_none() {
            service_user::warn_if_replaced(&dir.join(UNIT));
        }
        write_file(&dir, UNIT, &unit)?;
        let systemctl = if is_system { "systemctl" } else { "systemctl --user" };
        out(format_args!("now:  {systemctl} daemon-reload && {systemctl} enable --now husk"));
        if user.is_some() {
            out("and:  systemctl restart husk   (if it is already running as root)");
        } else if !is_root {
            out("and:  loginctl enable-linger   (to keep it running after you log out)");
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Atomically writes a file, reports it and returns its path.
fn write_file(dir: &Path, name: &str, text: &str) -> Result<PathBuf> {
    let path = dir.join(name);
    let new = dir.join(format!(".{name}.new"));
    let replacement = Replacement::new(&path, FileMode::DEFAULT, Durability::Volatile).via(&new);
    let staged = replacement.stage(&mut |mut file| file.write_all(text.as_bytes()));
    let staged = staged.with_context(|| format!("cannot write {}", new.display()))?;
    staged.commit().with_context(|| format!("cannot write {}", path.display()))?;
    out(format_args!("wrote {}", path.display()));
    Ok(path)
}

fn unit(program: &Path, config: Option<&Path>, is_system: bool) -> Result<String> {
    let mut command = format!("{} agent --log-format json", quote_path(program)?);
    if let Some(config) = config {
        write!(command, " --config {}", quote_path(config)?)?;
    }
    let wanted_by = if is_system { "multi-user.target" } else { "default.target" };
    let lines = PACKAGED_UNIT.lines().map(|line| match line.split_once('=') {
        Some(("ExecStart", _)) => format!("ExecStart={command}\n"),
        Some(("WantedBy", _)) => format!("WantedBy={wanted_by}\n"),
        _ => format!("{line}\n"),
    });
    Ok(lines.collect())
}

/// Returns a unit that reboots the machine when the agent gives up on its disk.
fn with_reboot(unit: &str, interval: Duration) -> String {
    // `FailureAction=` would also reboot after a crash. With `+`, the command runs as root for a service user too.
    let settings = format!(
        "[Service]\nEnvironment=HUSK_EXIT_ON_DISK_FAILURE={}s\n\
         ExecStopPost=+/bin/sh -c '[ \"$$EXIT_STATUS\" != {DISK_FAILED} ] || systemctl --no-block reboot'\n",
        interval.as_secs()
    );
    unit.replacen("[Service]\n", &settings, 1)
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    const MIN_INTERVAL: Duration = Duration::from_secs(300);

    let interval = Some(parse_uptime(text)?).filter(|interval| *interval >= MIN_INTERVAL);
    interval.ok_or_else(|| "leaves no time to log in between reboots; use 5m or more".into())
}

/// Quotes a path as an argument of a unit's command line.
fn quote_path(path: &Path) -> Result<String> {
    let Some(text) = path.to_str() else { bail!("{}: paths in a systemd unit must be UTF-8", path.display()) };
    if text.chars().any(char::is_control) {
        bail!("{}: paths in a systemd unit cannot contain control characters", path.display());
    }
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%").replace('$', "$$");
    Ok(if escaped.contains(char::is_whitespace) || escaped.len() != text.len() {
        format!("\"{escaped}\"")
    } else {
        escaped
    })
}

fn validated_config(path: &Path) -> Result<PathBuf> {
    // Validate the file, so that an error is reported immediately rather than at the next boot.
    crate::config::read(path)?;
    std::path::absolute(path).with_context(|| format!("{}: invalid path", path.display()))
}

fn user_units() -> Result<PathBuf> {
    let dir = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let config = dir("XDG_CONFIG_HOME").or_else(|| dir("HOME").map(|home| home.join(".config")));
    Ok(config.context("neither XDG_CONFIG_HOME nor HOME is set: pass a directory with --units")?.join("systemd/user"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packaged_unit_equals_generated_unit() {
        let generated = unit(Path::new("/usr/bin/husk"), Some(Path::new("/etc/husk/config.yaml")), true);
        assert_eq!(generated.expect("a unit"), PACKAGED_UNIT);
    }

    #[test]
    fn unit_quotes_binary_and_config_paths() {
        let unit = unit(Path::new("/opt/my husk/husk"), Some(Path::new("/etc/100%/c.yaml")), true).expect("a unit");
        assert!(
            unit.contains("ExecStart=\"/opt/my husk/husk\" agent --log-format json --config \"/etc/100%%/c.yaml\"\n"),
            "{unit}"
        );
        assert!(unit.contains("WantedBy=multi-user.target"));
        assert!(super::unit(Path::new("/a\nb"), None, true).is_err());
    }
}
