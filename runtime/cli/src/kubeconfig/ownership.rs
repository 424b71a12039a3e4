//! Makes the credentials that root creates usable by an agent that runs as another user.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use husk_agent::default_data_dir;
use husk_apiserver::Credentials;
use rustix::fs::{CWD, Mode, OFlags, openat};
use rustix::io::Errno;

use crate::agent_user::AgentUser;

/// The directory of the system service's configuration.
const CONFIG_DIR: &str = "/etc/husk";

/// Makes root run as the owner of a credentials directory, unless the tokens in it are root's.
pub(super) fn act_as_owner(dir: &Path) -> Result<()> {
    let is_roots = fs::symlink_metadata(dir.join(Credentials::TOKENS)).is_ok_and(|tokens| tokens.uid() == 0);
    let owner = fs::metadata(dir).ok().as_ref().and_then(AgentUser::owner);
    owner.filter(|_| !is_roots).map_or(Ok(()), |owner| owner.assume(dir))
}

/// Returns the data directory of the agent on this machine that uses a credentials directory, if its path shows one.
/// Other credentials may be those of another node, which the local agent must not be able to read.
pub(super) fn data_dir_for(dir: &Path) -> Option<PathBuf> {
    let (dir, default) = (std::path::absolute(dir).ok()?, default_data_dir());
    if dir.starts_with(CONFIG_DIR) || dir.starts_with(&default) {
        return Some(default);
    }
    dir.parent().filter(|parent| parent.join("state.redb").exists()).map(Path::to_owned)
}

/// Gives root's files in a credentials directory to a user, and the directory too if the user could not enter it. Links
/// are skipped, because their targets may serve other programs.
pub(crate) fn give(dir: &Path, user: AgentUser) -> Result<()> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let chown = |file: &File| fchown(file, Some(user.uid), Some(user.gid));
    let result = (|| {
        let opened = File::from(openat(CWD, dir, flags | OFlags::DIRECTORY, Mode::empty())?);
        for name in [Credentials::CERTIFICATE, Credentials::KEY, Credentials::TOKENS] {
            let file = match openat(&opened, name, flags, Mode::empty()) {
                Err(Errno::NOENT | Errno::LOOP) => continue,
                other => File::from(other?),
            };
            let metadata = file.metadata()?;
            if metadata.is_file() && metadata.nlink() == 1 && metadata.uid() == 0 {
                chown(&file)?;
            }
        }
        let metadata = opened.metadata()?;
        if metadata.uid() == 0 && metadata.mode() & 0o001 == 0 { chown(&opened) } else { Ok(()) }
    })();
    result.with_context(|| format!("cannot give {} to the agent's user {}", dir.display(), user.uid))
}
