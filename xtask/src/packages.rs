//! Installs packages of this machine's distribution, or reports the command that installs them.
//!
//! Callers name packages as Debian does.

mod names;

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, bail};
use husk_prerequisites::find_program;

use crate::missing::Missing;
use crate::run::{line, output, run};

/// Option that waits for another apt process instead of failing immediately.
const WAIT_FOR_LOCK: &str = "DPkg::Lock::Timeout=300";

static MAY_INSTALL: AtomicBool = AtomicBool::new(true);

/// Makes [`install`] only report missing packages from now on, even to root.
pub(crate) fn forbid_installation() {
    MAY_INSTALL.store(false, Ordering::Relaxed);
}

/// The package manager of a distribution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Manager {
    Apt,
    Dnf,
    Other,
}

impl Manager {
    /// Returns this machine's package manager.
    pub(crate) fn current() -> Self {
        Self::from_os_release(&fs::read_to_string("/etc/os-release").unwrap_or_default())
    }

    fn from_os_release(text: &str) -> Self {
        let values = text.lines().filter_map(|line| line.strip_prefix("ID=").or(line.strip_prefix("ID_LIKE=")));
        let mut ids = values.flat_map(|value| value.trim_matches(['"', '\'']).split_whitespace());
        let manager = ids.find_map(|id| match id {
            "debian" | "ubuntu" => Some(Self::Apt),
            "fedora" | "rhel" => Some(Self::Dnf),
            _ => None,
        });
        manager.unwrap_or(Self::Other)
    }

    /// Returns the name under which this manager installs a Debian package, if it can.
    fn name(self, package: &str) -> Option<&str> {
        match self {
            Self::Apt => Some(package),
            Self::Dnf => names::in_fedora(package),
            Self::Other => None,
        }
    }

    /// Returns the sorted names of the packages that this manager can install.
    fn names<'a>(self, packages: &[&'a str]) -> Vec<&'a str> {
        let mut names: Vec<_> = packages.iter().filter_map(|package| self.name(package)).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Returns the instruction for installing all of the packages.
    fn remedy(self, packages: &[&str]) -> String {
        let mut parts = Vec::new();

        let names = self.names(packages);
        if !names.is_empty() {
            let program = if self == Self::Apt { "apt-get" } else { "dnf" };
            parts.push(format!("run `sudo {program} install {}`", names.join(" ")));
        }

        let others: Vec<_> = packages.iter().copied().filter(|package| self.name(package).is_none()).collect();
        if !others.is_empty() {
            parts.push(format!("install the equivalents of Debian's {}", Self::Apt.names(&others).join(", ")));
        }
        parts.join(", and ")
    }

    fn install(self, names: &[&str]) -> Result<()> {
        eprintln!("setup: installing packages: {}", names.join(" "));
        if self == Self::Dnf {
            return run(Command::new("dnf").args(["install", "--assumeyes", "--quiet"]).args(names));
        }

        // An unreachable source may be irrelevant. The installation fails if it matters.
        let _ = apt(&["-qq", "update"]);
        apt(&[&["-qq", "-o", "Dpkg::Use-Pty=0", "install", "--yes", "--no-install-recommends"], names].concat())
    }
}

/// Installs any of the packages that are missing. Only root can do that; for other users, the error lists them all.
pub(crate) fn install(packages: &[&str]) -> Result<()> {
    let manager = Manager::current();
    let mut missing: Vec<&str> = packages.iter().copied().filter(|package| !is_present(manager, package)).collect();

    let names = manager.names(&missing);
    if !names.is_empty() && MAY_INSTALL.load(Ordering::Relaxed) && output(Command::new("id").arg("-u"))? == "0" {
        manager.install(&names).map_err(|error| {
            let names = names.join(" ");
            Missing::error(format!("could not install {names}; check the network and the package sources: {error:#}"))
        })?;
        missing.retain(|package| manager.name(package).is_none());
    }

    if missing.is_empty() {
        return Ok(());
    }
    Err(Missing::error(format!("packages are missing: {}", manager.remedy(&missing))))
}

/// Returns a command for a program, after installing its package if it is missing.
pub(crate) fn program(name: &str, package: &str) -> Result<Command> {
    if find_program(name).is_none() {
        install(&[package]).with_context(|| format!("{name} was not found"))?;
    }
    let found = find_program(name).map(Command::new);
    found.ok_or_else(|| Missing::error(format!("{name} was not found; put it on the PATH")))
}

fn is_present(manager: Manager, package: &str) -> bool {
    // A program counts wherever it came from.
    if let Some(program) = names::program(package) {
        return find_program(program).is_some();
    }

    let mut query = Command::new("dpkg-query");
    query.args(["-W", "-f", "${db:Status-Status}", package]);
    manager == Manager::Apt && output(&mut query).is_ok_and(|status| status == "installed")
}

/// Runs `apt-get`, retrying while another `apt-get update` holds its lock. The lock timeout option does not cover that
/// case.
fn apt(arguments: &[&str]) -> Result<()> {
    let mut command = Command::new("apt-get");
    command.args(["-o", WAIT_FOR_LOCK]).args(arguments).env("DEBIAN_FRONTEND", "noninteractive");
    for _ in 0..30 {
        let output = command.output().context("could not start apt-get")?;
        if output.status.success() {
            return Ok(());
        }
        let message = String::from_utf8_lossy(&output.stderr);
        if !message.contains("Could not get lock") {
            bail!("`{}` failed ({}):\n{}", line(&command), output.status, message.trim());
        }
        eprintln!("setup: waiting for another apt");
        thread::sleep(Duration::from_secs(10));
    }
    bail!("another apt did not finish within five minutes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manager_follows_from_os_release() {
        for (text, manager) in [
            ("ID=debian\n", Manager::Apt),
            ("ID=linuxmint\nID_LIKE=\"ubuntu debian\"\n", Manager::Apt),
            ("VERSION_ID=43\nID=fedora\n", Manager::Dnf),
            ("ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\n", Manager::Dnf),
            ("ID=arch\n", Manager::Other),
        ] {
            assert_eq!(Manager::from_os_release(text), manager, "{text}");
        }
    }

    #[test]
    fn remedy_names_every_package_once() {
        let packages = ["mosquitto-clients", "mosquitto", "g++", "u-boot-qemu"];
        assert_eq!(
            Manager::Apt.remedy(&packages),
            "run `sudo apt-get install g++ mosquitto mosquitto-clients u-boot-qemu`"
        );
        assert_eq!(
            Manager::Dnf.remedy(&packages),
            "run `sudo dnf install gcc-c++ mosquitto`, and install the equivalents of Debian's u-boot-qemu"
        );
        assert_eq!(Manager::Other.remedy(&["tmux", "curl"]), "install the equivalents of Debian's curl, tmux");
    }
}
