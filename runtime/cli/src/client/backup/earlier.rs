//! Decides whether a new backup may replace the file that has its name.

use std::fs::File;
use std::io;
use std::path::Path;

use husk_agent::{BackupSummary, ClaimData, verify_backup};

/// Returns the reason to keep the file at `path`, if it may hold data that the `new` backup lacks.
pub(super) fn reason_to_keep(path: &Path, new: &BackupSummary) -> Option<String> {
    let earlier = match path.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Ok(file) if file.len() == 0 => return None,
        _ if new.missing > 0 => return Some("the new backup is incomplete".into()),
        _ => File::open(path).and_then(|mut file| verify_backup(&mut file)),
    };
    let Ok(earlier) = earlier else { return Some("it cannot be read as a backup".into()) };

    // A replacement has the name of the old node from its first start on, but its UID only after the restore.
    if earlier.node_uid != new.node_uid {
        return Some("it is from another node, or from before this one lost its state".into());
    }

    if earlier.unproven.len() < new.unproven.len() {
        return Some("the new backup lacks signatures".into());
    }

    let has_files = |name: &str| new.volumes.iter().any(|it| it.name == name && it.data == ClaimData::Files);
    let lost = earlier.volumes.iter().find(|claim| claim.data == ClaimData::Files && !has_files(&claim.name))?;
    Some(format!("only it has files of the claim {}", lost.name))
}
