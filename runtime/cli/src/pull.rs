//! Runs this binary as an image pull worker. The agent starts one process per pull, to limit the resources that a
//! registry can make it use.

use std::path::Path;

use husk_images::Puller;

/// First argument with which the pull worker is started.
pub(crate) const VERB: &str = "pull-as-told";

/// Path of the running binary. It stays valid even if the file has been replaced.
const THIS: &str = "/proc/self/exe";

/// Returns the pull worker's command. Returns `None` if this binary cannot re-execute itself, in which case images are
/// pulled in process.
pub(crate) fn puller() -> Option<Puller> {
    Path::new(THIS).exists().then(|| Puller { program: THIS.into(), arguments: vec![VERB.into()] })
}
