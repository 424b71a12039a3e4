//! The data partition.
//!
//! It is ext4: its journal brings the file system back in one go after a cut, every kernel that boards come with has it, and what
//! Husk has written and synced is there. (f2fs is kinder to bare flash, but cards and eMMC have a layer of their own for that, and it
//! needs a check after a cut, for which a board without tools has no program.)

use std::fs;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::TIME;
use super::board::folder;
use crate::debian;
use crate::run::run;

/// What would be drawn at random: the same inputs give the same bytes.
const UUID: &str = "68757368-0000-4000-8000-626f61726473";

/// Makes a partition of these bytes of an image, with what is in a folder.
pub(super) fn make(image: &Path, place: Range<u64>, content: Option<&Path>) -> Result<()> {
    let (offset, time) = (place.start, [("E2FSPROGS_FAKE_TIME", TIME.to_string())]);
    let mut make = debian::program("mke2fs", "e2fsprogs")?;
    make.env("MKE2FS_CONFIG", folder().join("mke2fs.conf"));
    // No reserved blocks, for all of it is the data's, and no lazy work that the board would have to end.
    make.args(["-q", "-F", "-t", "ext4", "-T", "default", "-m", "0", "-L", "husk-data", "-U", UUID, "-E"]);
    make.arg(format!("offset={offset},hash_seed={UUID},lazy_itable_init=0,lazy_journal_init=0,root_owner=0:0"));
    run(make.arg(image).arg(format!("{}k", (place.end - offset) >> 10)).envs(time.clone()))?;
    let Some(content) = content else { return Ok(()) };
    // mke2fs could copy them, but with the owners and times that they have here.
    let mut orders = String::new();
    for path in tree(content)? {
        let name = path.to_str().filter(|name| !name.contains(['"', '\n']));
        let name = name.with_context(|| format!("{path:?}: rename it, without quotes and line feeds"))?;
        // Secret or not, whatever the umask was.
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
    // It ends well whatever went wrong, and has said no more than its version if nothing did.
    let said = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success() && said.lines().count() <= 1, "{}: can't be copied: {said}", content.display());
    Ok(fs::remove_file(script)?)
}

/// All that is in a folder, relative to it and in order.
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
