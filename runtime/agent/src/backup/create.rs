//! Writes a backup. It needs no write to the node's disk, and continues after read errors.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;
use husk_apiserver::internal::Claims;
use husk_store::Store;
use husk_store::internal::{LOSS_FACT, is_incomplete};

use super::writer::Writer;
use super::{NodeBackups, boards, images, tree};
use crate::backup_format::state::State;
use crate::backup_format::{AUTHORITY, BackupSummary, CLUSTER, HEADER, Header, STATE, SUMMARY, VERSION};

pub(super) fn write(node: &NodeBackups, claims: Claims, output: &mut dyn Write) -> io::Result<()> {
    let mut compressed = GzEncoder::new(output, Compression::new(2));
    write_archive(node, claims, Writer::new(&mut compressed, &node.data_dir))?;
    compressed.finish()?.flush()
}

fn write_archive(node: &NodeBackups, claims: Claims, mut writer: Writer<'_>) -> io::Result<()> {
    let created = format!("{:.0}", jiff::Timestamp::now());
    let mut state = capture(&mut writer, &*node.store()?, &node.node_name);
    state.attachments = boards::capture(&mut writer, &node.boards)?;

    writer.add_bytes(HEADER, &serde_json::to_vec(&Header { version: VERSION })?)?;
    writer.add_bytes(STATE, &state.encode()?)?;

    // Claims come first, so that they are as close in time to the objects as possible.
    if claims != Claims::Omitted {
        tree::add_claims(&mut writer, claims)?;
    }
    let mut keys = writer.list(CLUSTER);
    keys.push(AUTHORITY.into());
    writer.add_files(&keys)?;
    images::add(&mut writer)?;

    let mut warnings = writer.missing.take();
    let missing = warnings.len();
    warnings.extend(writer.warnings.take());
    let summary = BackupSummary {
        node: node.node_name.clone(),
        created,
        objects: state.objects.len(),
        claims: claims != Claims::Omitted,
        warnings,
        missing,
        error: None,
    };
    writer.add_bytes(SUMMARY, &serde_json::to_vec(&summary)?)?;
    writer.archive.finish()
}

/// Returns the contents of a node's store, and records the parts that are unavailable.
pub(super) fn capture(writer: &mut Writer<'_>, store: &Store, node: &str) -> State {
    // These checks come first, because the store can become complete at any time.
    if is_incomplete(store) {
        writer.missing.push(format!("objects of node {node}, because a part of its store cannot be read"));
    }
    if let Some(locked) = store.locked_secrets() {
        writer.missing.push(format!("Secrets of node {node}: {locked}"));
    }
    if store.fact(LOSS_FACT).is_some() {
        writer.warnings.push(format!("node {node} had lost state before this backup; keep the earlier backups"));
    }

    State::capture(store)
}
