//! Creates the data partition.
//!
//! It is ext4: its journal recovers the file system after a power cut in one step, every board kernel supports it, and
//! data that Husk has synced survives. f2fs suits raw flash better, but SD cards and eMMC have their own translation
//! layer, and f2fs needs an fsck after a power cut, which these boards do not have.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::TIME;
use super::board::folder;
use crate::debian;
use crate::run::run;

/// Fixed UUID and hash seed in place of random ones, so that builds are reproducible.
const UUID: &str = "68757368-0000-4000-8000-626f61726473";

/// Creates a file system in a byte range of an image, and fills it from the `content` directory.
pub(super) fn make(image: &Path, place: Range<u64>, content: Option<&Path>) -> Result<()> {
    let (offset, time) = (place.start, [("E2FSPROGS_FAKE_TIME", TIME.to_string())]);
    let mut make = debian::program("mke2fs", "e2fsprogs")?;
    make.env("MKE2FS_CONFIG", folder().join("mke2fs.conf"));
    // No reserved blocks, since all space is for data, and no lazy initialization that the board would have to finish.
    make.args(["-q", "-F", "-t", "ext4", "-T", "default", "-m", "0", "-L", "husk-data", "-U", UUID, "-E"]);
    make.arg(format!("offset={offset},hash_seed={UUID},lazy_itable_init=0,lazy_journal_init=0,root_owner=0:0"));
    run(make.arg(image).arg(format!("{}k", (place.end - offset) >> 10)).envs(time.clone()))?;
    let Some(content) = content else { return Ok(()) };
    // mke2fs could copy the files, but it would preserve their local owners and timestamps.
    let mut orders = String::new();
    for path in tree(content)? {
        let name = path.to_str().filter(|name| !name.contains(['"', '\n']));
        let name =
            name.with_context(|| format!("{path:?}: file names must be UTF-8 without quotes or newlines; rename it"))?;
        // Normalize the mode to private or public, regardless of the umask.
        let mode = if fs::metadata(content.join(&path))?.mode() & 0o044 == 0 { "0100600" } else { "0100644" };
        let is_folder = content.join(&path).is_dir();
        orders += &if is_folder {
            format!("mkdir \"{name}\"\n")
        } else {
            format!("write \"{name}\" \"{name}\"\nsif \"{name}\" mode {mode}\n")
        };
    }
    let script = image.with_extension("orders");
    fs::write(&script, orders)?;
    let mut copy = debian::program("debugfs", "e2fsprogs")?;
    copy.args(["-w", "-f"]).arg(&script).arg(format!("{}?offset={offset}", image.display()));
    let done = copy.current_dir(content).envs(time).output().context("debugfs")?;
    // debugfs exits with 0 even after errors. On success it prints only its version.
    let said = String::from_utf8_lossy(&done.stderr);
    ensure!(
        done.status.success() && said.lines().count() <= 1,
        "{}: cannot copy to the image: {said}",
        content.display()
    );
    Ok(fs::remove_file(script)?)
}

/// Returns all paths under a directory, relative to it and sorted.
pub(super) fn tree(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for entry in folder.read_dir().with_context(|| format!("{}", folder.display()))? {
        let name = PathBuf::from(entry?.file_name());
        if folder.join(&name).is_dir() {
            all.extend(tree(&folder.join(&name))?.iter().map(|inside| name.join(inside)));
        }
        all.push(name);
    }
    all.sort();
    Ok(all)
}
