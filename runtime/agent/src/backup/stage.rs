//! Unpacks and verifies a backup, without changing the node's state.

use std::fs;
use std::io::{self, Read, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;

use husk_apiserver::{ApiError, Existing};
use husk_store::{Object, Store};
use serde_json::Value;

use super::apply::{self, ID_FILE, INCOMPLETE_FILE};
use super::retry::Retries;
use super::unpack::Unpacker;
use super::{KEPT_DIR, NodeBackups, STAGED_DIR, UNPACKING_DIR, files};
use crate::backup_format::state::State;
use crate::backup_format::{
    self as format, BUNDLE_PODS, CLAIM_DIRS, CLUSTER, Contents, INDEX, STATE, invalid, split_board_path,
};
use crate::pod_object::is_mirror_pod;

/// The file whose presence shows that a node has joined a cluster.
const KUBECONFIG: &str = "cluster/kubeconfig";

/// The messages for the user about a staged restore.
pub(super) struct Staged {
    pub(super) warnings: Vec<String>,
    /// Descriptions of the data that the backup lacks.
    pub(super) missing: Vec<String>,
}

/// Prepares a restore for the next start.
pub(super) fn stage(
    node: &NodeBackups,
    id: &str,
    existing: Existing,
    input: &mut dyn Read,
) -> Result<Staged, ApiError> {
    if existing == Existing::Keep
        && let Some(message) = node.store().ok().and_then(|store| conflict(&store))
    {
        return Err(ApiError::new(409, "Conflict", message));
    }

    let contents = unpack(&node.data_dir, input).map_err(rejection)?;
    if existing == Existing::Keep
        && let Some(message) = board_conflict(node, &contents.state).map_err(rejection)?
    {
        return Err(ApiError::new(409, "Conflict", message));
    }

    prepare(node, id, contents).map_err(rejection)
}

fn rejection(error: io::Error) -> ApiError {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            ApiError::new(507, "InsufficientStorage", "the backup does not fit beside the node's data; free some space")
        }
        _ => ApiError::bad_request(format!("cannot restore the backup: {error}; the node is unchanged")),
    }
}

/// Returns the reason why a restore needs confirmation, if the node has workloads or data of its own.
pub(super) fn conflict(store: &Store) -> Option<String> {
    if store.is_incomplete() {
        return Some("the node has objects that it cannot read at present; use --force to give them up".into());
    }

    let is_of_file =
        |pod: Value| is_mirror_pod(&pod) || pod["metadata"]["annotations"]["husk.dev/board-bundle"].is_string();
    let is_own = |object: &Object| match object.key.resource() {
        "pods" => !serde_json::from_slice(&object.body).is_ok_and(is_of_file),
        "configmaps" => object.key.name() != "kube-root-ca.crt",
        "services" => object.key.name() != husk_api::KUBERNETES_SERVICE,
        "secrets" | "persistentvolumeclaims" | "persistentvolumes" | "replicationcontrollers" => true,
        other => matches!(other.split_once('.'), Some((_, "apps" | "batch"))),
    };
    let object = store.contents().objects.into_iter().find(|object| is_own(object))?;
    Some(format!("the node has objects of its own, such as {}; use --force to replace all of them", object.key))
}

/// Like [`conflict`], for the microcontrollers whose objects a backup would replace.
fn board_conflict(node: &NodeBackups, state: &State) -> io::Result<Option<String>> {
    let mut retries = Retries::default();
    for (name, _) in &state.attachments {
        let Some((board, STATE)) = split_board_path(name) else { continue };
        let store = match retries.run(|| node.boards.get(&node.data_dir, board)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            store => store.map_err(|error| io::Error::other(format!("board {board}: {error}")))?,
        };

        if let Some(message) = conflict(&store) {
            return Ok(Some(format!("board {board}: {message}")));
        }
    }
    Ok(None)
}

fn unpack(data_dir: &Path, input: &mut dyn Read) -> io::Result<Contents> {
    files::discard(data_dir, UNPACKING_DIR);
    let dir = data_dir.canonicalize()?.join(UNPACKING_DIR);
    fs::DirBuilder::new().mode(0o700).create(&dir)?;

    let mut unpacker = Unpacker::new(&dir);
    let contents = format::read(input, &mut unpacker)?;
    unpacker.finish().map(|()| contents)
}

fn prepare(node: &NodeBackups, id: &str, mut contents: Contents) -> io::Result<Staged> {
    let data_dir = &node.data_dir;
    let dir = data_dir.join(UNPACKING_DIR);
    let mut warnings = Vec::new();

    let old = &contents.summary.node;
    if *old != node.node_name {
        if contents.state.attachments.iter().any(|(name, _)| **name == *KUBECONFIG) {
            return Err(invalid(format!("it is from the cluster's node {old}, so give this node that name first")));
        }
        contents.state.rename_node(old, &node.node_name);
        warnings.push(format!("the objects of node {old} move to {}; static pods start as new pods", node.node_name));
    }
    let rejected = stage_images(node, &mut contents, &dir)?;

    let Contents { summary, state, .. } = contents;
    let omitted = summary.omitted_claims();
    let mut missing = summary.warnings;
    missing.truncate(summary.missing);
    missing.extend(rejected);
    if !missing.is_empty() {
        files::create(&dir.join(INCOMPLETE_FILE))?;
        if CLAIM_DIRS.iter().chain(&[INDEX]).any(|name| dir.join(name).exists() && data_dir.join(name).exists()) {
            let kept = data_dir.join(KEPT_DIR);
            warnings
                .push(format!("the replaced files move to {}; remove them once you have checked them", kept.display()));
        }
    }

    // The node's own files of these claims stay in place.
    missing.extend(omitted);

    stage_state(state, &*node.store()?, &dir, data_dir)?;
    check_same_file_system(&dir, data_dir)?;
    fs::write(dir.join(ID_FILE), id)?;
    files::sync(data_dir)?;

    // A restore that an error has held up gives way to this one.
    apply::remove_staged(data_dir);
    fs::rename(dir, data_dir.join(STAGED_DIR))?;
    husk_util::sync_dir(data_dir).inspect_err(|_| apply::remove_staged(data_dir))?;
    Ok(Staged { warnings, missing })
}

/// Completes the unpacked image store, or discards it if it has no index. Describes the images that the node rejects.
fn stage_images(node: &NodeBackups, contents: &mut Contents, dir: &Path) -> io::Result<Vec<String>> {
    let attachments = &mut contents.state.attachments;
    let Some(mut index) = contents.index.take() else {
        attachments.retain(|(name, _)| !name.starts_with(BUNDLE_PODS));
        if dir.join("images").try_exists()? {
            fs::remove_dir_all(dir.join("images"))?;
        }
        return Ok(Vec::new());
    };

    let is_saved = |path: &Path| attachments.iter().any(|(name, _)| Path::new(&**name) == path);
    for (name, pods) in index.replace_lost_pods(&node.data_dir, &is_saved) {
        attachments.push((name.into(), pods.into()));
    }

    // The pods of bundles must match the index, even if there are none.
    files::create_dir(&dir.join(BUNDLE_PODS))?;
    index.install(&contents.intact_blobs, dir, &node.data_dir, node.required_keys()?.as_ref())
}

/// Writes the objects and the small files, encrypted with the device key.
fn stage_state(mut state: State, store: &Store, dir: &Path, data_dir: &Path) -> io::Result<()> {
    let all = std::mem::take(&mut state.attachments);
    for (name, bytes) in &all {
        let file = split_board_path(name).map_or(&**name, |(_, file)| file);
        if file == STATE {
            files::create(&dir.join(&**name))?.write_all(&store.seal(bytes.to_vec())?)?;
            continue;
        }

        // The certificate of a node that has joined is newer than that in the backup.
        if file.starts_with(CLUSTER) {
            let kubeconfig = format!("{}{KUBECONFIG}", &name[..name.len() - file.len()]);
            if data_dir.join(&kubeconfig).try_exists()? || all.iter().all(|(name, _)| **name != *kubeconfig) {
                continue;
            }
        }

        files::create_dir(husk_util::parent_dir(&dir.join(&**name)))?;
        state.attachments.push((name.clone(), bytes.clone()));
    }

    let encoded = state.encode()?;
    drop(state);
    files::create(&dir.join(STATE))?.write_all(&store.seal(encoded)?)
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
