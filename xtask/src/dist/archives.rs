//! Packs a binary and the files of `packaging/` with `dpkg-deb` and `tar`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::binary::Target;
use crate::run::{output, root};

/// Name of the checksum file, in the format of `sha256sum`.
pub(super) const CHECKSUMS: &str = "SHA256SUMS";

const VERSION: &str = env!("CARGO_PKG_VERSION");

const FILE_MODE: u32 = 0o644;
const PROGRAM_MODE: u32 = 0o755;

/// Each file's path in the repository, in the Debian package and in the tarball.
const FILES: &[(&str, &str, &str)] = &[
    ("LICENSE", "usr/share/doc/husk/copyright", "share/doc/husk/LICENSE"),
    ("packaging/config.yaml", "etc/husk/config.yaml", "share/doc/husk/config.yaml"),
    ("packaging/husk.service", "lib/systemd/system/husk.service", "share/doc/husk/husk.service"),
    (
        "packaging/completions/husk.bash",
        "usr/share/bash-completion/completions/husk",
        "share/bash-completion/completions/husk",
    ),
    (
        "packaging/completions/husk.fish",
        "usr/share/fish/vendor_completions.d/husk.fish",
        "share/fish/vendor_completions.d/husk.fish",
    ),
    ("packaging/completions/husk.zsh", "usr/share/zsh/vendor-completions/_husk", "share/zsh/site-functions/_husk"),
];

/// Writes the tarball and the Debian package to `out` and returns their paths. `staging` is used for temporary files.
pub(super) fn write(binary: &Path, target: &Target, staging: &Path, out: &Path) -> Result<[PathBuf; 2]> {
    Ok([tarball(binary, target, staging, out)?, package(binary, target, &staging.join("deb"), out)?])
}

/// Writes the checksums of all Husk archives in `out`.
pub(super) fn write_checksums(out: &Path) -> Result<()> {
    let mut names: Vec<_> =
        out.read_dir()?.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.retain(|name| name.starts_with("husk") && (name.ends_with(".deb") || name.ends_with(".tar.gz")));
    names.sort();
    let sums = output(Command::new("sha256sum").current_dir(out).args(names))?;
    fs::write(out.join(CHECKSUMS), sums + "\n")
        .with_context(|| format!("cannot write {CHECKSUMS} in {}", out.display()))
}

fn tarball(binary: &Path, target: &Target, staging: &Path, out: &Path) -> Result<PathBuf> {
    let name = format!("husk-{VERSION}-{}", target.triple);
    let tree = staging.join(&name);
    copy(binary, &tree, "bin/husk", PROGRAM_MODE)?;
    for (source, _, path) in FILES {
        copy(&root().join(source), &tree, path, FILE_MODE)?;
    }
    let archive = out.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    if let Some(time) = source_date() {
        tar.arg(format!("--mtime=@{time}"));
    }
    output(tar.arg("--file").arg(&archive).arg("--directory").arg(staging).arg(name))?;
    Ok(archive)
}

fn package(binary: &Path, target: &Target, tree: &Path, out: &Path) -> Result<PathBuf> {
    let mut bytes = copy(binary, tree, "usr/bin/husk", PROGRAM_MODE)?;
    for (source, path, _) in FILES {
        bytes += copy(&root().join(source), tree, path, FILE_MODE)?;
    }
    create_directory(tree, Path::new("etc/husk/pods"))?;

    let sources = root().join("packaging/debian");
    for script in ["postinst", "prerm", "postrm"] {
        copy(&sources.join(script), tree, &format!("DEBIAN/{script}"), PROGRAM_MODE)?;
    }
    copy(&sources.join("conffiles"), tree, "DEBIAN/conffiles", FILE_MODE)?;
    // In a Debian version, `~` marks a pre-release.
    let version = VERSION.replace('-', "~");
    let control = fs::read_to_string(sources.join("control"))?
        .replace("{{version}}", &version)
        .replace("{{architecture}}", target.architecture)
        .replace("{{installed_size}}", &bytes.div_ceil(1024).to_string());
    fs::write(tree.join("DEBIAN/control"), control)?;
    // For `dpkg --verify`. Conffiles have their checksums in dpkg's own database.
    let files = FILES.iter().map(|(_, path, _)| *path).filter(|path| !path.starts_with("etc/"));
    let sums = output(Command::new("md5sum").current_dir(tree).arg("usr/bin/husk").args(files))?;
    fs::write(tree.join("DEBIAN/md5sums"), sums + "\n")?;
    for generated in ["DEBIAN/control", "DEBIAN/md5sums"] {
        fs::set_permissions(tree.join(generated), Permissions::from_mode(FILE_MODE))?;
    }

    let archive = out.join(format!("husk_{version}_{}.deb", target.architecture));
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.envs(source_date().map(|time| ("SOURCE_DATE_EPOCH", time)));
    // Some versions of dpkg-deb default to zstd, which older versions of dpkg cannot unpack.
    output(dpkg.args(["--root-owner-group", "-Zxz", "-z3", "--build"]).arg(tree).arg(&archive))?;
    Ok(archive)
}

/// Returns the modification time for archived files, so that the same binary gives the same archives:
/// `SOURCE_DATE_EPOCH`, or the time of the last commit.
fn source_date() -> Option<String> {
    let last_commit = || output(Command::new("git").current_dir(root()).args(["log", "-1", "--format=%ct"])).ok();
    std::env::var("SOURCE_DATE_EPOCH").ok().or_else(last_commit)
}

/// Copies `source` to `path` in `tree` and returns its size.
fn copy(source: &Path, tree: &Path, path: &str, mode: u32) -> Result<u64> {
    create_directory(tree, Path::new(path).parent().unwrap_or(Path::new("")))?;
    let destination = tree.join(path);
    let size = fs::copy(source, &destination)
        .with_context(|| format!("cannot copy {} to {}", source.display(), destination.display()))?;
    fs::set_permissions(&destination, Permissions::from_mode(mode))?;
    Ok(size)
}

/// Creates `path` in `tree`, with permissions that do not depend on the umask.
fn create_directory(tree: &Path, path: &Path) -> Result<()> {
    fs::create_dir_all(tree.join(path)).with_context(|| format!("cannot create {}", tree.join(path).display()))?;
    for directory in path.ancestors() {
        fs::set_permissions(tree.join(directory), Permissions::from_mode(PROGRAM_MODE))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
