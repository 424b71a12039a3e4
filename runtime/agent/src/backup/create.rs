//! Writes a backup. It needs no space on the node's disk.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use husk_apiserver::internal::Claims;

use super::NodeBackups;
use super::tree::TreeWriter;
use crate::backup_format::state::State;
use crate::backup_format::{AUTHORITY, BackupSummary, CLAIM_DIRS, CLUSTER, HEADER, Header, STATE, SUMMARY, VERSION};

/// The files from which the rest of the image store is created again.
const IMAGE_PATHS: [&str; 3] = ["images/index.json", "images/blobs", "bundle-pods"];

pub(super) fn write(node: &NodeBackups, claims: Claims, output: &mut dyn Write) -> io::Result<()> {
    let state = State::capture(&*node.store()?);
    let locked = node.store()?.locked_secrets();
    let created = format!("{:.0}", jiff::Timestamp::now());

    let mut writer = TreeWriter::new(GzEncoder::new(output, Compression::new(2)));
    writer.warnings.extend(locked.map(|locked| format!("some Secrets are not included: {locked}")));
    writer.add_bytes(HEADER, &serde_json::to_vec(&Header { version: VERSION })?)?;
    writer.add_bytes(STATE, &state.encode()?)?;
    let error = add_files(&mut writer, &node.data_dir, claims).err().map(|error| error.to_string());

    let summary = BackupSummary {
        node: node.node_name.clone(),
        created,
        objects: state.objects.len(),
        claims: claims == Claims::Included,
        warnings: std::mem::take(&mut writer.warnings),
        error,
    };
    writer.add_bytes(SUMMARY, &serde_json::to_vec(&summary)?)?;
    writer.finish()?.finish()?.flush()
}

fn add_files(writer: &mut TreeWriter<impl Write>, data_dir: &Path, claims: Claims) -> io::Result<()> {
    // Claims come first, so that they are as close in time to the objects as possible.
    if claims == Claims::Included {
        CLAIM_DIRS.iter().try_for_each(|path| writer.add_tree(data_dir, path))?;
    }
    [AUTHORITY, CLUSTER].iter().try_for_each(|path| writer.add_tree(data_dir, path))?;

    // The readers' lock keeps the blobs that the index names.
    let lock = File::open(data_dir.join("images/lock")).ok();
    lock.iter().try_for_each(File::lock_shared)?;
    IMAGE_PATHS.iter().try_for_each(|path| writer.add_tree(data_dir, path))
}
