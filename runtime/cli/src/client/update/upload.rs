//! Sends an update file to a board in parts, continuing from the size that the board already has.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use husk_update::{Error, Header};

use super::{MAX_ATTEMPTS, PATH, POLL_INTERVAL, send};
use crate::cells::bytes;
use crate::client::connection::{Agent, ApiRequest};
use crate::client::failure::Failure;
use crate::client::query::Query;
use crate::out::err;

/// Minimum and maximum size of a part in bytes. The first part must hold the header.
const MIN_PART: usize = 2 * Header::MAX_SIZE;
const MAX_PART: usize = 2 << 20;
/// Maximum size of a file in bytes. It is held in memory.
const MAX_FILE_SIZE: u64 = 4 << 30;
/// The size of the parts doubles while one takes less than this. The agent allows a minute for the body of a request.
const FAST: Duration = Duration::from_secs(10);

/// Uploads the file at `path`.
pub(super) async fn upload(agent: &Agent, path: &Path, allow_downgrade: bool) -> Result<(), Failure> {
    let (file, header) = read(path).map_err(|error| Failure::Other(format!("{}: {error}", path.display())))?;
    let kind = header.base().map_or_else(|| "full".to_owned(), |base| format!("delta against {base}"));
    let total = bytes(header.file_size());
    err(format_args!("version {}, {kind}: {total}", header.release().version));
    let (mut offset, mut longest, mut part, mut failures) = (0, 0, MIN_PART, 0);
    while offset < file.len() {
        let query = Query::default().with("offset", offset).flag("allowDowngrade", allow_downgrade);
        let body = Some(("application/octet-stream", file.slice(offset..file.len().min(offset + part))));
        let request = ApiRequest { method: "PUT", body, ..ApiRequest::get(format!("{PATH}/file")).query(query) };
        let started = Instant::now();
        let failure = match send(agent, request).await {
            Ok(response) => {
                offset = response["offset"].as_u64().and_then(|size| usize::try_from(size).ok()).unwrap_or(0);
                Failure::other("the board keeps losing the upload; check that no other client is updating it")
            }
            Err(Failure::Other(cause)) => Failure::Other(format!("{cause}\nrepeat the command to resume the upload")),
            Err(Failure::Server(status)) if status.code == 408 => Failure::Server(status),
            Err(failure) => return Err(failure),
        };
        if offset > longest {
            if offset as u64 * 10 / header.file_size() > longest as u64 * 10 / header.file_size() {
                err(format_args!("Uploading: {} of {total}", bytes(offset as u64)));
            }
            part = if started.elapsed() < FAST { (part * 2).min(MAX_PART) } else { part };
            (longest, failures) = (offset, 0);
            continue;
        }
        (part, failures) = (MIN_PART, failures + 1);
        if failures == MAX_ATTEMPTS {
            return Err(failure);
        }
        tokio::time::sleep(POLL_INTERVAL * failures).await;
    }
    Ok(())
}

/// Reads an update file, and checks its size. The board checks the rest.
fn read(path: &Path) -> Result<(Bytes, Header), Error> {
    const SUBJECT: &str = "cannot read the file";
    let (reader, mut file) = (File::open(path).map_err(Error::io(SUBJECT))?, Vec::new());
    // The header comes first, because a card image or a device that was named by mistake may not fit into memory.
    (&reader).take(Header::MAX_SIZE as u64).read_to_end(&mut file).map_err(Error::io(SUBJECT))?;
    let header = Header::parse_unverified(&file)?;
    husk_util::check_size(header.file_size(), MAX_FILE_SIZE).map_err(Error::io(SUBJECT))?;
    reader.take(header.file_size()).read_to_end(&mut file).map_err(Error::io(SUBJECT))?;
    let (size, expected) = (file.len() as u64, header.file_size());
    if size < expected {
        return Err(Error::Truncated { size, expected });
    }
    if size > expected {
        return Err(Error::Invalid("the update file is longer than its header specifies; get a new copy".into()));
    }
    Ok((file.into(), header))
}
