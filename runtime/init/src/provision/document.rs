//! Submits a settings document from a USB drive to the agent, which puts it on trial.

use std::path::Path;
use std::thread;
use std::time::Duration;

use husk_agent::{settings_annotations, settings_secret};
use husk_api::json::text;
use husk_api::replica::SETTINGS_NAMESPACE;
use husk_images::bundle::MAX_DOCUMENT_BYTES;
use husk_util::read_file_limited;
use serde_json::json;

use crate::journal::log;
use crate::settings;
use crate::update::{local_node, send_to_agent};

/// Number of polls for an agent that is restarting, and the delay before each.
const AGENT_POLLS: usize = 60;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether a file is meant as settings. An unsigned one then gets an error that names `husk fleet sign`.
pub(super) fn is_settings_file(path: &Path) -> bool {
    path.extension().is_some_and(|end| ["json", "yaml", "yml"].iter().any(|known| end.eq_ignore_ascii_case(known)))
}

/// Submits the highest version among the files that are for this node, and logs why the others are not used.
pub(super) fn submit_newest(paths: &[&Path]) {
    let node = (0..AGENT_POLLS).find_map(|_| {
        thread::sleep(POLL_INTERVAL);
        local_node()
    });
    let Some(node) = node else {
        return log("cannot submit the settings: the agent does not respond; plug the drive in again");
    };
    let name = text(&node["metadata"]["name"]);

    let usable = paths
        .iter()
        .filter_map(|path| read(path, name).inspect_err(|cause| log(format_args!("{}: {cause}", path.display()))).ok());
    let Some((version, file)) = usable.max_by_key(|(version, _)| *version) else { return };

    let (source, secret) = settings_secret(version, &file);
    let patch = json!({"metadata": {"annotations": settings_annotations(&node, &source)}});
    let sent = send_to_agent("POST", "/api/v1/namespaces", &json!({"metadata": {"name": SETTINGS_NAMESPACE}}))
        .and_then(|()| send_to_agent("POST", &format!("/api/v1/namespaces/{SETTINGS_NAMESPACE}/secrets"), &secret))
        .and_then(|()| send_to_agent("PATCH", &format!("/api/v1/nodes/{name}"), &patch));

    match sent {
        Ok(()) => log(format_args!("submitted settings version {version}")),
        Err(cause) => log(format_args!("cannot submit the settings: {cause}; plug the drive in again")),
    }
}

/// Returns the version and the content of a file. Anyone can plug a drive in, so only a trusted file may be stored.
fn read(path: &Path, node_name: &str) -> Result<(u64, serde_json::Value), String> {
    let bytes = read_file_limited(path, MAX_DOCUMENT_BYTES as u64).map_err(|error| error.to_string())?;
    let file = husk_api::decode_text(&bytes).map_err(|error| format!("the file {error}"))?;

    let document = settings::managed().0.check(file.as_bytes())?;
    if !document.nodes.is_empty() && !document.nodes.iter().any(|name| name == node_name) {
        return Err("the document is for other nodes".into());
    }
    Ok((document.version, serde_json::from_str(&file).unwrap_or_default()))
}
