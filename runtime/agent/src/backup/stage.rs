//! Unpacks and verifies a backup, without changing the node's state.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, lchown};
use std::path::Path;

use husk_apiserver::ApiError;
use husk_apiserver::internal::Existing;
use husk_store::internal::{contents, seal};
use husk_store::{Object, Store};

use super::apply::ID_FILE;
use super::{NodeBackups, STAGED_DIR, UNPACKING_DIR};
use crate::backup_format::{self as format, CLAIM_DIRS, CLUSTER, IMAGE_DIRS, STATE, invalid};
use crate::status::pod_object::is_mirror_pod;

/// Prepares a restore for the next start, and returns warnings for the user.
pub(super) fn stage(
    node: &NodeBackups,
    id: &str,
    existing: Existing,
    input: &mut dyn Read,
) -> Result<Vec<String>, ApiError> {
    if existing == Existing::Keep
        && let Some(message) = node.store().ok().and_then(|store| conflict(&store))
    {
        return Err(ApiError::new(409, "Conflict", message));
    }

    prepare(node, id, input).map_err(|error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            ApiError::new(507, "InsufficientStorage", "the backup does not fit beside the node's data; free some space")
        }
        _ => ApiError::bad_request(format!("cannot restore the backup: {error}; the node is unchanged")),
    })
}

/// Returns the reason why a restore needs confirmation, if the node has workloads or data of its own.
pub(super) fn conflict(store: &Store) -> Option<String> {
    let is_own = |object: &Object| match object.key.resource() {
        "pods" => !serde_json::from_slice(&object.body).is_ok_and(|pod| is_mirror_pod(&pod)),
        "configmaps" => object.key.name() != "kube-root-ca.crt",
        "services" => object.key.name() != husk_api::KUBERNETES_SERVICE,
        "secrets" | "persistentvolumeclaims" | "persistentvolumes" | "replicationcontrollers" => true,
        other => matches!(other.split_once('.'), Some((_, "apps" | "batch"))),
    };
    let object = contents(store).objects.into_iter().find(|object| is_own(object))?;
    Some(format!("the node has objects of its own, such as {}; use --force to replace all of them", object.key))
}

fn prepare(node: &NodeBackups, id: &str, input: &mut dyn Read) -> io::Result<Vec<String>> {
    let dir = node.data_dir.join(UNPACKING_DIR);
    DirBuilder::new().mode(0o700).create(&dir)?;
    let dir = dir.canonicalize()?;
    let (summary, mut state) = format::read(input, |entry| unpack(entry, &dir))?;

    let is_joined = |dir: &Path| dir.join(CLUSTER).join("kubeconfig").exists();
    let mut warnings = Vec::new();
    if summary.node != node.node_name {
        let old = &summary.node;
        if is_joined(&dir) {
            return Err(invalid(format!("it is from the cluster's node {old}, so give this node that name first")));
        }
        state.rename_node(old, &node.node_name);
        warnings.push(format!("the objects of node {old} move to {}; static pods start as new pods", node.node_name));
    }

    // The node's own certificate is newer than that in the backup.
    if is_joined(&node.data_dir) || !is_joined(&dir) {
        discard(&dir, &[CLUSTER])?;
    }
    if !dir.join("images/index.json").exists() {
        discard(&dir, &IMAGE_DIRS)?;
    } else if node.data_dir.join("images/signed-only").exists() {
        discard(&dir, &IMAGE_DIRS)?;
        warnings
            .push("images are not restored, because the node accepts only signed bundles; deliver them again".into());
    } else {
        // The pods of bundles must match the index.
        fs::create_dir_all(husk_images::bundle::pods_dir(&dir))?;
    }
    check_same_file_system(&dir, &node.data_dir)?;

    // Secrets never reach the disk in plain text.
    fs::write(dir.join(STATE), seal(&*node.store()?, state.encode()?)?)?;
    fs::write(dir.join(ID_FILE), id)?;
    let data_dir = File::open(&node.data_dir)?;
    rustix::fs::syncfs(&data_dir)?;
    fs::rename(dir, node.data_dir.join(STAGED_DIR))?;
    data_dir.sync_all()?;
    Ok(warnings)
}

fn unpack(entry: &mut tar::Entry<'_, impl Read>, dir: &Path) -> io::Result<()> {
    let name = entry.path()?.into_owned();
    let path = dir.join(&name);
    if path.ancestors().take_while(|step| *step != dir).any(Path::is_symlink) {
        return Err(invalid(format!("its entry {name:?} is behind a symlink")));
    }
    entry.unpack_in(dir)?;

    let header = entry.header();
    if CLAIM_DIRS.iter().any(|claims| name.starts_with(claims)) && name.components().count() > 1 {
        // An unprivileged agent owns all files.
        let _ = lchown(&path, header.uid()?.try_into().ok(), header.gid()?.try_into().ok());
    }
    match header.entry_type() {
        // The set-group-ID bit of a directory implements `fsGroup`.
        tar::EntryType::Directory => fs::set_permissions(&path, Permissions::from_mode(header.mode()? | 0o700)),
        _ => Ok(()),
    }
}

fn discard(dir: &Path, names: &[&str]) -> io::Result<()> {
    names.iter().map(|name| dir.join(name)).filter(|path| path.exists()).try_for_each(fs::remove_dir_all)
}

/// Checks that the unpacked files can be renamed into the data directory.
fn check_same_file_system(dir: &Path, data_dir: &Path) -> io::Result<()> {
    let device = dir.metadata()?.dev();
    for entry in fs::read_dir(dir)? {
        let target = data_dir.join(entry?.file_name());
        if target.metadata().is_ok_and(|target| target.is_dir() && target.dev() != device) {
            return Err(invalid(format!("{} is on a separate file system, so unmount it first", target.display())));
        }
    }
    Ok(())
}
