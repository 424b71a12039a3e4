//! Packs a binary and the files of `packaging/` with `dpkg-deb` and `tar`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::binary::Target;
use crate::run::{output, root};
use crate::sbom::{self, Documents, NOTICES_FILE, SBOM_FILE};
use crate::source_date;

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

/// Writes the tarball, the Debian package, the SBOM and the notices to `out`, and returns their paths. `staging` is
/// used for temporary files.
pub(super) fn write(
    binary: &Path,
    documents: &Documents,
    target: &Target,
    staging: &Path,
    out: &Path,
) -> Result<[PathBuf; 4]> {
    let [sbom, notices] = documents.write_beside(out, &stem(target))?;
    let generated = [(sbom.as_path(), SBOM_FILE), (notices.as_path(), NOTICES_FILE)];
    let tarball = tarball(binary, &generated, target, staging, out)?;
    let package = package(binary, &generated, target, &staging.join("deb"), out)?;
    Ok([tarball, package, sbom, notices])
}

/// Returns the name of a target's tarball without its extension.
fn stem(target: &Target) -> String {
    format!("husk-{VERSION}-{}", target.triple)
}

/// Writes the checksums of all Husk archives and their documents in `out`.
pub(super) fn write_checksums(out: &Path) -> Result<()> {
    let mut names: Vec<_> =
        out.read_dir()?.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
    let suffixes = [[".deb", ".tar.gz"], [".bin", ".elf"], sbom::SUFFIXES].concat();
    names.retain(|name| name.starts_with("husk") && suffixes.iter().any(|suffix| name.ends_with(suffix)));
    names.sort();
    let sums = output(Command::new("sha256sum").current_dir(out).args(names))?;
    fs::write(out.join(CHECKSUMS), sums + "\n")
        .with_context(|| format!("cannot write {CHECKSUMS} in {}", out.display()))
}

fn tarball(binary: &Path, documents: &[(&Path, &str)], target: &Target, staging: &Path, out: &Path) -> Result<PathBuf> {
    let name = stem(target);
    let tree = staging.join(&name);
    copy(binary, &tree, "bin/husk", PROGRAM_MODE)?;
    for (source, _, path) in FILES {
        copy(&root().join(source), &tree, path, FILE_MODE)?;
    }
    for (source, name) in documents {
        copy(source, &tree, &format!("share/doc/husk/{name}"), FILE_MODE)?;
    }
    let archive = out.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!("--mtime=@{}", source_date::get()?));
    output(tar.arg("--file").arg(&archive).arg("--directory").arg(staging).arg(name))?;
    Ok(archive)
}

fn package(binary: &Path, documents: &[(&Path, &str)], target: &Target, tree: &Path, out: &Path) -> Result<PathBuf> {
    let mut bytes = copy(binary, tree, "usr/bin/husk", PROGRAM_MODE)?;
    for (source, path, _) in FILES {
        bytes += copy(&root().join(source), tree, path, FILE_MODE)?;
    }
    let mut document_paths = Vec::new();
    for (source, name) in documents {
        let path = format!("usr/share/doc/husk/{name}");
        bytes += copy(source, tree, &path, FILE_MODE)?;
        document_paths.push(path);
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
    let sums = output(Command::new("md5sum").current_dir(tree).arg("usr/bin/husk").args(files).args(document_paths))?;
    fs::write(tree.join("DEBIAN/md5sums"), sums + "\n")?;
    for generated in ["DEBIAN/control", "DEBIAN/md5sums"] {
        fs::set_permissions(tree.join(generated), Permissions::from_mode(FILE_MODE))?;
    }

    let archive = out.join(format!("husk_{version}_{}.deb", target.architecture));
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.env("SOURCE_DATE_EPOCH", source_date::get()?.to_string());
    // Some versions of dpkg-deb default to zstd, which older versions of dpkg cannot unpack.
    output(dpkg.args(["--root-owner-group", "-Zxz", "-z3", "--build"]).arg(tree).arg(&archive))?;
    Ok(archive)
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
