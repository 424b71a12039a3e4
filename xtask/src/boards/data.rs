//! Prepares a board's data partition: a signed bundle of pods, the public key to trust, and API credentials.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{Board, machine};
use crate::guests;
use crate::run::{build, output, run, target_dir};

/// Creates a directory for [`disk::make`](super::disk::make) from manifests.
pub(super) fn from_manifests(board: &Board, manifests: &[PathBuf]) -> Result<PathBuf> {
    guests::build_all()?;
    let husk = build("husk")?;
    let data = board.output().join("data");
    let _ = fs::remove_dir_all(&data);
    for name in ["bundles", "trust.d", "pods"] {
        fs::create_dir_all(data.join(name)).with_context(|| format!("{}", data.display()))?;
    }
    let (private, public) = keys(&husk)?;
    fs::copy(&public, data.join("trust.d/key.pub.pem")).with_context(|| format!("{}", public.display()))?;
    let mut kubeconfig = Command::new(&husk);
    kubeconfig.args(["kubeconfig", "--server", &format!("https://{}", machine::API), "--credentials"]);
    let path = board.output().join("kubeconfig");
    fs::write(&path, output(kubeconfig.arg(data.join("credentials")))?)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    eprintln!("boards: kubectl --kubeconfig {} get pods", path.display());
    let bundle = data.join("bundles/pods.tar");
    let husk = |args: &[&str], files: &[&Path]| run(Command::new(&husk).arg("bundle").args(args).args(files));
    let files: Vec<&Path> = manifests.iter().map(PathBuf::as_path).collect();
    let out = bundle.display().to_string();
    husk(&["build", "--target", &board.code, "-o", &out], &files)?;
    husk(&["sign", "--key", &private.display().to_string()], &[&bundle])?;
    Ok(data)
}

/// Returns the private and public key that all locally built boards share. They are for testing only and live in the
/// target directory.
pub(super) fn keys(husk: &Path) -> Result<(PathBuf, PathBuf)> {
    keys_with(|| Ok(husk.to_owned()))
}

/// Like [`keys`], but builds husk only if the keys do not exist yet.
pub(super) fn keys_built_on_demand() -> Result<(PathBuf, PathBuf)> {
    keys_with(|| build("husk"))
}

fn keys_with(husk: impl FnOnce() -> Result<PathBuf>) -> Result<(PathBuf, PathBuf)> {
    let key = target_dir().join("boards/key");
    let (private, public) = (key.with_extension("pem"), key.with_extension("pub.pem"));
    if !private.is_file() {
        fs::create_dir_all(target_dir().join("boards"))?;
        run(Command::new(husk()?).args(["bundle", "keygen"]).arg(&key))?;
    }
    Ok((private, public))
}
