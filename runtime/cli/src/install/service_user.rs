//! The unprivileged system user that `husk install --service-user` sets up.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use husk_agent::AgentConfiguration;

use super::write_file;
use crate::out::{err, out};
use crate::style;

/// The directory of the administrator's `sysusers.d` files.
const SYSUSERS_DIR: &str = "/etc/sysusers.d";
/// The directories that systemd creates for the service and gives to its user.
const OWN_DIRS: [&str; 2] = ["/var/lib/husk", "/run/husk"];
/// Maximum length of a user or group name.
const MAX_NAME: usize = 31;

/// The settings of the unit besides the user and the groups. The two variables give the agent the same default paths
/// as it has as root.
const SETTINGS: &str = "\
StateDirectory=husk
StateDirectoryMode=0700
RuntimeDirectory=husk
RuntimeDirectoryMode=0700
RuntimeDirectoryPreserve=yes
Environment=XDG_STATE_HOME=/var/lib XDG_RUNTIME_DIR=/run/husk
AmbientCapabilities=CAP_NET_BIND_SERVICE
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
";

/// A system user and the supplementary groups of its service.
pub(super) struct ServiceUser<'a> {
    name: &'a str,
    groups: &'a [String],
}

impl<'a> ServiceUser<'a> {
    /// Validates the names, which are written to the files without quoting.
    pub(super) fn new(name: &'a str, groups: &'a [String]) -> Result<Self> {
        let rule = "must be 1 to 31 letters, digits, `_` or `-`, and start with a letter or `_`";
        ensure!(is_valid_name(name), "--service-user {name:?}: {rule}");
        ensure!(name != "root", "--service-user root: is not unprivileged; omit the flag to run the agent as root");
        for group in groups {
            ensure!(is_valid_name(group), "--group {group:?}: {rule}");
        }
        Ok(Self { name, groups })
    }

    /// Returns a unit with the settings that run its service as this user.
    pub(super) fn apply_to(&self, unit: &str) -> String {
        let groups = match self.groups {
            [] => String::new(),
            groups => format!("SupplementaryGroups={}\n", groups.join(" ")),
        };
        unit.replacen("[Service]\n", &format!("[Service]\nUser={}\n{groups}{SETTINGS}", self.name), 1)
    }

    /// Writes the user's `sysusers.d` file and creates the user, unless it exists. With `staging`, only writes the file
    /// to that directory.
    pub(super) fn create(&self, staging: Option<&Path>) -> Result<()> {
        let dir = staging.unwrap_or(Path::new(SYSUSERS_DIR));
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let file = write_file(dir, "husk.conf", &format!("u {} - \"Husk agent\" {}\n", self.name, OWN_DIRS[0]))?;
        if staging.is_some() {
            out(format_args!("first: install that file in {SYSUSERS_DIR} and run systemd-sysusers"));
            return Ok(());
        }
        let status = Command::new("systemd-sysusers").arg(&file).status();
        let status = status.context("cannot run systemd-sysusers; install systemd")?;
        ensure!(status.success(), "systemd-sysusers cannot create the user {}: {status}", self.name);
        Ok(())
    }

    /// Prints a warning for each file, directory or group that would keep the service from starting.
    pub(super) fn warn_about_access(&self, program: &Path, config: Option<&Path>) {
        let (name, warning) = (self.name, style::yellow("warning"));
        let files = [(Some(program), 0o001), (config, 0o004)];
        for (file, bit) in files.into_iter().filter_map(|(file, bit)| Some((file?, bit))) {
            if let Some(closed) = closed_to_others(file, bit) {
                let (file, closed) = (file.display(), closed.display());
                err(format_args!(
                    "{warning}: {name} may be unable to use {file}; move it, or check the mode of {closed}"
                ));
            }
        }
        let settings = config.and_then(|path| AgentConfiguration::read_with_warnings(path).ok());
        let settings = settings.map(|(file, _)| file.husk).unwrap_or_default();
        let socket_dir = settings.socket.as_deref().and_then(Path::parent).map(Path::to_path_buf);
        for dir in [settings.data_dir, settings.cache_dir, settings.credentials_path, socket_dir].into_iter().flatten()
        {
            if !OWN_DIRS.iter().any(|own| dir.starts_with(own)) {
                err(format_args!("{warning}: the agent writes to {}; make {name} its owner", dir.display()));
            }
        }
        let known = fs::read_to_string("/etc/group").unwrap_or_default();
        for group in self.groups {
            if !known.lines().any(|line| line.split(':').next() == Some(group.as_str())) {
                err(format_args!("{warning}: the group {group} is not in /etc/group; create it or omit --group"));
            }
        }
    }
}

fn is_valid_name(name: &str) -> bool {
    name.len() <= MAX_NAME
        && name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'))
}

/// Returns the file if it lacks the permission `bit`, or else a directory above it that other users cannot enter.
fn closed_to_others(file: &Path, bit: u32) -> Option<&Path> {
    file.ancestors().find(|path| {
        let needed = if *path == file { bit } else { 0o001 };
        fs::metadata(path).is_ok_and(|metadata| metadata.mode() & needed == 0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_add_settings() {
        for name in ["", "root", "0", "-x", "a b", "a\nUser=root", "%u", "a".repeat(32).as_str()] {
            assert!(ServiceUser::new(name, &[]).is_err(), "{name:?}");
        }
        assert!(ServiceUser::new("husk", &["gpio\n".to_owned()]).is_err());
        assert!(ServiceUser::new("_husk-2", &["i2c".to_owned()]).is_ok());
    }
}
