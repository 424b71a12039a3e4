//! Writes a backup. It needs no write to the node's disk, and continues after read errors.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use flate2::Compression;
use flate2::write::GzEncoder;
use husk_apiserver::Claims;
use husk_store::{LOSS_FACT, Store};
use tar::EntryType;

use super::state::Capture;
use super::writer::{Writer, header};
use super::{NodeBackups, boards, images, tree};
use crate::backup_format::{AUTHORITY, BackupSummary, CLUSTER, HEADER, Header, STATE, SUMMARY, VERSION};

pub(super) fn write(node: &NodeBackups, claims: Claims, output: &mut dyn Write) -> io::Result<()> {
    let mut compressed = GzEncoder::new(output, Compression::new(2));
    write_archive(node, claims, Writer::new(&mut compressed, &node.data_dir))?;
    compressed.finish()?.flush()
}

fn write_archive(node: &NodeBackups, claims: Claims, mut writer: Writer<'_>) -> io::Result<()> {
    let created = format!("{:.0}", jiff::Timestamp::now());
    writer.add_bytes(HEADER, &serde_json::to_vec(&Header { version: VERSION })?)?;
    let objects = add_state(node, &mut writer)?;

    // Claims come first, so that they are as close in time to the objects as possible.
    if claims != Claims::Omitted {
        tree::add_claims(&mut writer, claims)?;
    }
    let mut keys = writer.list(CLUSTER);
    keys.push(AUTHORITY.into());
    writer.add_files(&keys)?;

    // A disk that cannot read the keys must still yield a backup.
    let required = node.required_keys().unwrap_or_default();
    let unproven = images::add(&mut writer, required.as_ref())?;

    let mut warnings = writer.missing.take();
    let missing = warnings.len();
    warnings.extend(writer.warnings.take());
    let summary = BackupSummary {
        node: node.node_name.clone(),
        created,
        objects,
        claims: claims != Claims::Omitted,
        warnings,
        missing,
        unproven,
        ..BackupSummary::default()
    };
    writer.add_bytes(SUMMARY, &serde_json::to_vec(&summary)?)?;
    writer.archive.finish()
}

/// Adds the contents of the store, and returns the number of objects.
fn add_state(node: &NodeBackups, writer: &mut Writer<'_>) -> io::Result<usize> {
    let mut state = capture(writer, &node.store()?, &node.node_name);
    state.attachments = boards::capture(writer, &node.boards)?;

    let size = state.size()?;
    writer.start_entry(header(EntryType::Regular, size, None), Path::new(STATE))?;
    state.write(writer.archive.get_mut())?;
    writer.finish_entry(size)?;
    Ok(state.objects())
}

/// Returns the contents of a node's store, and records the parts that are unavailable.
pub(super) fn capture(writer: &mut Writer<'_>, store: &Arc<Store>, node: &str) -> Capture {
    // These checks come first, because the store can become complete at any time.
    if store.is_incomplete() {
        writer.missing.push(format!("objects of node {node}, because a part of its store cannot be read"));
    }
    if let Some(locked) = store.locked_secrets() {
        writer.missing.push(format!("Secrets of node {node}: {locked}"));
    }
    if store.fact(LOSS_FACT).is_some() {
        writer.warnings.push(format!("node {node} had lost state before this backup; keep the earlier backups"));
    }

    Capture::new(writer, store, node)
}
