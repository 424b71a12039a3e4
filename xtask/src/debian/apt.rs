//! A private apt state, for downloading packages of any suite and architecture without installing them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::lock::Package;
use crate::run::{output, run};

/// The package lists of one suite and architecture, in a directory.
pub(super) struct Apt {
    dir: PathBuf,
    options: Vec<String>,
}

impl Apt {
    /// Downloads the package lists of a `sources.list`. The architecture defaults to the host's.
    pub(super) fn new(dir: &Path, sources: &str, architecture: Option<&str>) -> Result<Self> {
        fs::create_dir_all(dir.join("lists/partial"))?;
        fs::create_dir_all(dir.join("archives/partial"))?;
        fs::write(dir.join("status"), "")?;
        fs::write(dir.join("private.list"), sources)?;

        let option = |name: &str, path: &str| format!("{name}={}", dir.join(path).display());
        let mut options = vec![
            option("Dir::Etc::SourceList", "private.list"),
            "Dir::Etc::SourceParts=/dev/null".to_owned(),
            "Dir::Etc::Preferences=/dev/null".to_owned(),
            "Dir::Etc::PreferencesParts=/dev/null".to_owned(),
            "APT::Default-Release=".to_owned(),
            option("Dir::State::Lists", "lists"),
            option("Dir::State::Status", "status"),
            option("Dir::Cache", ""),
            option("Dir::Cache::Archives", "archives"),
            // Container images disable this cache, and each query then parses all lists again.
            option("Dir::Cache::pkgcache", "pkgcache.bin"),
            "APT::Sandbox::User=root".to_owned(),
            "Acquire::Languages=none".to_owned(),
            "Acquire::Retries=3".to_owned(),
            // By default, an unreachable mirror is only a warning, and its security updates would be missed.
            "APT::Update::Error-Mode=any".to_owned(),
        ];
        if let Some(architecture) = architecture {
            options.push(format!("APT::Architecture={architecture}"));
            options.push(format!("APT::Architectures={architecture}"));
        }

        let apt = Self { dir: dir.to_owned(), options };
        output(apt.command("apt-get").args(["-qq", "update"]))
            .context("cannot download Debian's package lists; check the network, the mirrors and the keyring")?;
        Ok(apt)
    }

    /// Prefers the versions of a suite. By default, apt ignores those of backports.
    pub(super) fn prefer(&mut self, suite: &str) {
        self.options.push(format!("APT::Default-Release={suite}"));
    }

    /// Returns the newest version of a package.
    pub(super) fn newest(&self, name: &str) -> Result<Package> {
        let record = output(self.command("apt-cache").args(["show", "--no-all-versions", name]))?;
        Package::from_record(&record).with_context(|| format!("{name}: not a package in Debian's archive"))
    }

    /// Returns whether the archive still has a package in this version.
    pub(super) fn has(&self, package: &Package) -> Result<bool> {
        // Unlike `show`, this succeeds for an unknown name, so a failure of apt is not mistaken for a removal.
        let table = output(self.command("apt-cache").args(["madison", &package.name]))?;
        Ok(table.lines().any(|row| row.split('|').map(str::trim).take(2).eq([&package.name, &package.version])))
    }

    /// Returns the dependency of a package that starts with `prefix`, such as the kernel of `linux-image-arm64`.
    pub(super) fn dependency(&self, package: &str, prefix: &str) -> Result<String> {
        let depends = output(self.command("apt-cache").args(["depends", "--important", package]))?;
        let names = depends.lines().filter_map(|line| line.trim().strip_prefix("Depends: "));
        let found = names.map(str::trim).find(|name| name.starts_with(prefix));
        found.map(str::to_owned).with_context(|| format!("{package} depends on no {prefix}…"))
    }

    /// Returns the packages that installing these on an empty system would bring.
    pub(super) fn with_dependencies(&self, packages: &[String]) -> Result<Vec<String>> {
        let mut command = self.command("apt-get");
        let actions = output(command.args(["--simulate", "--no-install-recommends", "install"]).args(packages))?;
        Ok(actions.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next()).map(Into::into).collect())
    }

    /// Downloads `NAME` or `NAME=VERSION`, and returns a file that is valid until the next download.
    pub(super) fn download(&self, package: &str) -> Result<PathBuf> {
        let dir = self.dir.join("download");
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir(&dir)?;

        output(self.command("apt-get").current_dir(&dir).args(["-qq", "download", package]))
            .with_context(|| format!("cannot download {package}; check the network and the mirrors"))?;
        Ok(dir.read_dir()?.next().context("apt-get downloaded no package")??.path())
    }

    /// Downloads the newest version of a package and unpacks it into a directory.
    pub(super) fn unpack(&self, package: &str, into: &Path) -> Result<()> {
        run(Command::new("dpkg-deb").arg("-x").arg(self.download(package)?).arg(into))
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("LC_ALL", "C").args(self.options.iter().flat_map(|option| ["-o", option]));
        command
    }
}
