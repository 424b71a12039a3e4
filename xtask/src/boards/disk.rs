//! Creates the data partition.
//!
//! It is ext4: its journal recovers the file system after a power cut in one step, every board kernel supports it, and
//! data that Husk has synced survives. f2fs suits raw flash better, but SD cards and eMMC have their own translation
//! layer, and f2fs needs an fsck after a power cut.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::BUILD_TIME;
use super::board::boards_dir;
use crate::debian;
use crate::run::run;

/// Fixed UUID and hash seed in place of random ones, so that builds are reproducible.
const UUID: &str = "68757368-0000-4000-8000-626f61726473";

/// Creates a file system in a byte range of an image, and fills it from the `content` directory.
pub fn make(image: &Path, range: Range<u64>, content: Option<&Path>) -> Result<()> {
    make_with(image, range, content, &[])
}

/// Like [`make`], with more options for `mke2fs`.
pub(super) fn make_with(image: &Path, range: Range<u64>, content: Option<&Path>, options: &[&str]) -> Result<()> {
    let (offset, time) = (range.start, [("E2FSPROGS_FAKE_TIME", BUILD_TIME.to_string())]);
    let mut make = debian::program("mke2fs", "e2fsprogs")?;
    make.env("MKE2FS_CONFIG", boards_dir().join("mke2fs.conf"));
    make.args(options);
    // No reserved blocks, since all space is for data, and no lazy initialization that the board would have to finish.
    make.args(["-q", "-F", "-t", "ext4", "-T", "default", "-m", "0", "-L", "husk-data", "-U", UUID, "-E"]);
    make.arg(format!("offset={offset},hash_seed={UUID},lazy_itable_init=0,lazy_journal_init=0,root_owner=0:0"));
    run(make.arg(image).arg(format!("{}k", (range.end - offset) >> 10)).envs(time.clone()))?;
    let Some(content) = content else { return Ok(()) };
    // mke2fs could copy the files, but it would preserve their local owners and timestamps.
    let mut commands = String::new();
    for path in tree(content)? {
        let name = path.to_str().filter(|name| !name.contains(['"', '\n']));
        let name =
            name.with_context(|| format!("{path:?}: file names must be UTF-8 without quotes or newlines; rename it"))?;
        // Normalize the mode to private or public, regardless of the umask.
        let mode = if fs::metadata(content.join(&path))?.mode() & 0o044 == 0 { "0100600" } else { "0100644" };
        let is_dir = content.join(&path).is_dir();
        commands += &if is_dir {
            format!("mkdir \"{name}\"\n")
        } else {
            format!("write \"{name}\" \"{name}\"\nsif \"{name}\" mode {mode}\n")
        };
    }
    let script = image.with_extension("orders");
    fs::write(&script, commands)?;
    let mut copy = debian::program("debugfs", "e2fsprogs")?;
    copy.args(["-w", "-f"]).arg(&script).arg(format!("{}?offset={offset}", image.display()));
    let result = copy.current_dir(content).envs(time).output().context("debugfs")?;
    // debugfs exits with 0 even after errors. On success it prints only its version.
    let stderr = String::from_utf8_lossy(&result.stderr);
    ensure!(
        result.status.success() && stderr.lines().count() <= 1,
        "{}: cannot copy to the image: {stderr}",
        content.display()
    );
    Ok(fs::remove_file(script)?)
}

/// Returns all paths under a directory, relative to it and sorted.
pub(super) fn tree(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for entry in dir.read_dir().with_context(|| format!("{}", dir.display()))? {
        let name = PathBuf::from(entry?.file_name());
        if dir.join(&name).is_dir() {
            all.extend(tree(&dir.join(&name))?.iter().map(|inside| name.join(inside)));
        }
        all.push(name);
    }
    all.sort();
    Ok(all)
}
