//! Runs this binary as an image pull worker. The agent starts one process per pull, to limit the resources that a
//! registry can make it use.

use std::path::Path;

use husk_images::Puller;

/// First argument with which the pull worker is started.
pub(crate) const WORKER_SUBCOMMAND: &str = "pull-worker";

/// Path of the running binary. It stays valid even if the file has been replaced.
const SELF_EXE: &str = "/proc/self/exe";

/// Returns the pull worker's command. Returns `None` if this binary cannot re-execute itself, in which case images are
/// pulled in process.
pub(crate) fn puller() -> Option<Puller> {
    Path::new(SELF_EXE).exists().then(|| Puller { program: SELF_EXE.into(), arguments: vec![WORKER_SUBCOMMAND.into()] })
}
