//! Adds the image store to a backup, and verifies each blob as it is written.

use std::fs::File;
use std::io;
use std::path::Path;

use husk_images::bundle::Trust;
use husk_images::{BlobSource, Digest, Export, hash_output};
use tar::EntryType;

use super::salvage;
use super::writer::{Writer, header};
use crate::backup_format::{BLOBS, INDEX, RETAINED};

/// Adds the store. If the node runs only the images that `required` has signed, describes those that a restore rejects.
pub(super) fn add(writer: &mut Writer<'_>, required: Option<&Trust>) -> io::Result<Vec<String>> {
    let export = Export::begin(writer.data_dir);
    let index = match writer.retries.run(|| export.index()) {
        Ok(Some(index)) => index,
        Ok(None) => return Ok(Vec::new()),
        Err(error) => {
            writer.missing.push(format!("the images and bundles in {INDEX:?}, which cannot be read: {error}"));
            let Some(previous) = export.previous_index() else { return Ok(Vec::new()) };
            writer.warnings.push("the images are those from before the last change of their index".into());
            previous
        }
    };
    writer.add_bytes(INDEX, index.bytes())?;

    let mut intact = Vec::new();
    for digest in index.blobs() {
        if add_blob(writer, &export, digest)? {
            intact.push(digest);
        }
    }
    index.damaged_images(&intact).into_iter().for_each(|message| writer.missing.push(message));

    // The agent derives this list again, but garbage collection may run before that.
    if let Ok(retained) = std::fs::read(writer.data_dir.join(RETAINED)) {
        writer.add_bytes(RETAINED, &retained)?;
    }

    for path in index.pod_files() {
        match writer.retries.run(|| husk_util::spare::read(&writer.data_dir.join(&path))) {
            Ok(pods) => writer.add_bytes(&path.to_string_lossy(), &pods)?,
            Err(error) => writer.missing.push(format!("the pods in {path:?}: {error}; import their bundle again")),
        }
    }
    Ok(required.map(|trust| export.unproven(&index, trust)).unwrap_or_default())
}

/// Adds a blob, with a damaged sector computed from its parity. Returns whether the entry has the right digest.
fn add_blob(writer: &mut Writer<'_>, export: &Export, digest: Digest) -> io::Result<bool> {
    let name = Path::new(BLOBS).join(digest.hex());
    // A blob that the store cannot read at once may still be readable block by block.
    let source = writer.retries.run(|| export.blob(digest));
    let BlobSource { path, patch } = source.unwrap_or(BlobSource { path: writer.data_dir.join(&name), patch: None });
    let Ok(file) = writer.retries.run(|| File::open(&path)) else { return Ok(false) };
    let Ok(metadata) = file.metadata() else { return Ok(false) };

    let (offset, sector) = patch.unwrap_or_default();
    let end = offset + sector.len() as u64;
    let length = metadata.len().max(end);
    let ranges = [0..offset, end..length];

    writer.start_entry(header(EntryType::Regular, length, None), &name)?;
    let written = hash_output(writer.archive.get_mut(), &mut |output| {
        salvage::copy(&file, &ranges[..1], &mut writer.retries, output)?;
        output.write_all(&sector)?;
        salvage::copy(&file, &ranges[1..], &mut writer.retries, output).map(drop)
    })?;
    writer.finish_entry(length)?;
    Ok(written == digest)
}
