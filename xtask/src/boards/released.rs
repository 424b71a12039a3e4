//! The image of release 2, from which the tests of an engine update start. That release's own sources and tasks build it.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use super::{Board, data};
use crate::missing::Missing;
use crate::run::{cache_dir, cargo, output, root, run};

const COMMIT: &str = "5605b618";

fn dir() -> Result<PathBuf> {
    Ok(cache_dir()?.join("released").join(COMMIT))
}

/// Returns the path of everything on a released card before the data partition.
pub(super) fn system_image(board: &Board) -> Result<PathBuf> {
    Ok(dir()?.join(format!("{}-system.img", board.name)))
}

/// Builds the [`system_image`] unless it is cached.
pub(super) fn prepare(board: &Board) -> Result<()> {
    let image = system_image(board)?;
    if image.is_file() {
        return Ok(());
    }

    let source = dir()?.join("source");
    let archive = dir()?.join("source.tar");
    fs::create_dir_all(&source).with_context(|| format!("{}", source.display()))?;
    let mut export = Command::new("git");
    export.current_dir(root()).args(["archive", COMMIT, "--output"]).arg(&archive);
    if output(&mut export).is_err() {
        return Err(Missing::error(format!(
            "the image of release 2 needs commit {COMMIT}: run `git fetch --unshallow`"
        )));
    }
    run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&source))?;

    // With a key, the released task does not build a `husk` for this machine.
    let (key, _) = data::keys_built_on_demand()?;
    let mut build = cargo();
    build.current_dir(&source).env_remove("CARGO_TARGET_DIR");
    run(build.args(["xtask", "boards", "build", &board.name, "--key"]).arg(key))?;

    fs::rename(source.join("target/boards").join(&board.name).join("system.img"), image)?;
    fs::remove_file(archive)?;
    Ok(fs::remove_dir_all(source)?)
}
