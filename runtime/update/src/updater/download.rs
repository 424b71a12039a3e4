//! Copies an update file to the data partition, from a URL, a USB drive or an upload.
//!
//! A partial file is identified by its signed header. It is therefore resumed from any source that has the same update.

use std::io::{self, Cursor, Read};
use std::ops::Range;
use std::time::Duration;

use super::{DOWNLOAD, Source, Updater};
use crate::header::MAGIC_PREFIX;
use crate::range::{self, BUFFER_SIZE, at_most};
use crate::{Error, Header, Phase, Status};

/// Number of bytes after which the download is synced and its progress is published.
const SYNC_INTERVAL: u64 = 1 << 20;
/// Space in bytes that a download must leave free for pods and for the agent's store.
const SPACE_MARGIN: u64 = 4 << 20;
/// Maximum number of attempts to read the header.
const HEADER_ATTEMPTS: u32 = 3;
/// Maximum number of consecutive attempts that do not extend the download. The delays add up to three minutes.
const BODY_ATTEMPTS: u32 = 9;
/// Delays in seconds between the attempts to read a part of the download.
const READ_DELAYS: [u64; 5] = [1, 2, 4, 8, 16];
/// The number of `EIO` on all Unix systems.
const EIO: i32 = 5;
const MAX_DELAY: Duration = Duration::from_secs(60);
/// The subject of errors of the data partition.
const STORAGE: &str = "cannot store the update on the data partition";

impl Updater<'_> {
    /// Downloads the update at a URL or a path, and writes it to the other slot.
    pub(super) fn fetch_and_stage(&self, location: &str, allow_downgrade: bool) -> Result<(), Error> {
        let (start, Source { reader, size }) = self.read_start(location)?;
        let admitted =
            self.admit(&start, allow_downgrade).and_then(|header| check_size(size, &header).map(|()| header));
        let header = admitted.map_err(|error| match error {
            // A captive portal, or a server that is still receiving the file, may deliver the update later.
            Error::Truncated { .. } if is_url(location) => Error::Download(error.to_string()),
            Error::Invalid(_) if is_url(location) && !start.starts_with(MAGIC_PREFIX) => {
                Error::Download("the response is not a Husk update file, and may come from a captive portal".into())
            }
            error => error,
        })?;

        if self.reuse_slot(&header)? {
            return Ok(());
        }
        let is_resumed = self.begin_download(&header)? > 0;
        let opened: Box<dyn Read> = Box::new(Cursor::new(start).chain(reader));
        let mut connections = self.download(location, &header, (!is_resumed).then_some(opened))?;
        let mut staged = self.stage(&header);

        // A power cut may have damaged the earlier part, which has been discarded by now.
        if is_resumed && matches!(staged, Err(Error::Corrupt)) {
            connections = self.download(location, &header, None)?;
            staged = self.stage(&header);
        }
        match staged {
            // Only an uninterrupted transfer proves that the server's file is corrupt.
            Err(Error::Corrupt) if connections > 1 && is_url(location) => {
                Err(Error::Download("the resumed file does not match its signed digest".into()))
            }
            staged => staged,
        }
    }

    /// Appends `bytes` to the download if it ends at `offset`. Returns its size, from which the client must continue.
    pub(super) fn upload(&self, offset: u64, bytes: &[u8], allow_downgrade: bool) -> Result<u64, Error> {
        self.load_idle()?;
        let (header, size) = if offset == 0 {
            let header = self.admit(bytes, allow_downgrade)?;
            let size = self.begin_download(&header)?;
            (header, size)
        } else {
            // The header was verified when it was stored, and is verified again before the update is staged.
            let Ok(header) = Header::parse_unverified(&self.download_start()?) else { return Ok(0) };
            (header, self.download_size()?)
        };
        if offset != size {
            return Ok(size);
        }
        let end = size + bytes.len() as u64;
        if end > header.file_size() {
            return Err(Error::Invalid("the update file is longer than its header specifies; get a new copy".into()));
        }
        self.append(bytes)?;
        self.files.sync(DOWNLOAD).map_err(Error::io(STORAGE))?;
        Ok(end)
    }

    /// Writes the uploaded update to the other slot.
    pub(super) fn stage_upload(&self, allow_downgrade: bool) -> Result<(), Error> {
        let start = self.download_start()?;
        if start.is_empty() {
            return Err(Error::Conflict("no update has been uploaded; upload one, or specify a URL".into()));
        }
        let header = self.admit(&start, allow_downgrade)?;
        if self.reuse_slot(&header)? { Ok(()) } else { self.stage(&header) }
    }

    /// Opens a source, and reads enough of it for any header.
    fn read_start(&self, location: &str) -> Result<(Vec<u8>, Source), Error> {
        let mut failures = 0;
        loop {
            let mut start = Vec::new();
            let opened = self.host.open(location, 0).and_then(|mut source| {
                source.reader.by_ref().take(Header::MAX_SIZE as u64).read_to_end(&mut start)?;
                Ok(source)
            });
            match opened {
                Ok(source) => return Ok((start, source)),
                Err(error) => self.back_off(&error, &mut failures, HEADER_ATTEMPTS)?,
            }
        }
    }

    /// Discards the partial download of any other update. Returns the number of bytes that are already stored.
    fn begin_download(&self, header: &Header) -> Result<u64, Error> {
        if !self.download_start()?.starts_with(&header.bytes) || self.download_size()? > header.file_size() {
            self.discard_download()?;
        }
        let size = self.download_size()?;
        // Each bundle is copied out of the file, and its code is copied into the image store.
        let bundles = header.file_size() - header.payload().end;
        let needed = (header.file_size() - size).saturating_add(bundles.saturating_mul(2)).saturating_add(SPACE_MARGIN);
        let free = self.host.free_space();
        if needed > free { Err(Error::NoSpace { needed, free }) } else { Ok(size) }
    }

    /// Completes the download, reconnecting for as long as that extends it. `opened` continues where it ends. Returns
    /// the number of connections that delivered data.
    fn download(&self, location: &str, header: &Header, mut opened: Option<Box<dyn Read>>) -> Result<u64, Error> {
        let mut connections = 0;
        let (mut size, mut failures) = (self.download_size()?, 0);
        while size < header.file_size() {
            self.publish_progress(header, Phase::Downloading, size, header.file_size());
            let before = size;
            let reader = opened.take().map_or_else(|| self.reopen(location, header, size), Ok);
            let transferred = match reader {
                Ok(mut reader) => self.transfer(&mut *reader, header, &mut size)?,
                Err(error) => Err(error),
            };
            if size > before {
                self.files.sync(DOWNLOAD).map_err(Error::io(STORAGE))?;
                failures = 0;
                connections += 1;
            }
            if let Err(error) = transferred {
                self.back_off(&error, &mut failures, BODY_ATTEMPTS)?;
            }
        }
        Ok(connections)
    }

    /// Opens a source at `offset`. Fails if it is too short to be the update, as the page of a captive portal is.
    fn reopen(&self, location: &str, header: &Header, offset: u64) -> io::Result<Box<dyn Read>> {
        let source = self.host.open(location, offset)?;
        check_size(source.size, header).map_err(|error| io::Error::other(error.to_string()))?;
        Ok(source.reader)
    }

    /// Appends the rest of the file, and advances `size`. The inner error is the source's, which may be retried.
    fn transfer(&self, reader: &mut dyn Read, header: &Header, size: &mut u64) -> Result<io::Result<()>, Error> {
        let (total, mut synced, mut buffer) = (header.file_size(), *size, vec![0; BUFFER_SIZE]);
        while *size < total {
            let length = match reader.read(&mut buffer[..at_most(total - *size, BUFFER_SIZE)]) {
                Ok(0) => return Ok(Err(io::Error::other(format!("the file is truncated: {size} bytes of {total}")))),
                Ok(length) => length,
                Err(error) => return Ok(Err(error)),
            };
            self.append(&buffer[..length])?;
            *size += length as u64;
            if *size - synced >= SYNC_INTERVAL {
                self.files.sync(DOWNLOAD).map_err(Error::io(STORAGE))?;
                self.publish_progress(header, Phase::Downloading, *size, total);
                synced = *size;
            }
        }
        Ok(Ok(()))
    }

    /// Counts a failure of the source, and waits before the next attempt. Fails if there must be none.
    fn back_off(&self, error: &io::Error, failures: &mut u32, attempts: u32) -> Result<(), Error> {
        use io::ErrorKind::{InvalidInput, NotFound, PermissionDenied, Unsupported};
        *failures += 1;
        if *failures >= attempts || matches!(error.kind(), NotFound | PermissionDenied | InvalidInput | Unsupported) {
            return Err(Error::Download(error.to_string()));
        }
        self.host.sleep(Duration::from_secs(1 << (*failures - 1)).min(MAX_DELAY));
        Ok(())
    }

    fn append(&self, bytes: &[u8]) -> Result<(), Error> {
        let appended = self.files.append(DOWNLOAD, bytes);
        // Pods need the space more than a later attempt does. A bad last block would fail every later attempt.
        if appended
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::StorageFull || error.raw_os_error() == Some(EIO))
        {
            self.discard_download()?;
        }
        appended.map_err(Error::io(STORAGE))
    }

    /// Returns the part of the download that can contain its header.
    fn download_start(&self) -> Result<Vec<u8>, Error> {
        let (end, mut start) = (self.download_size()?.min(Header::MAX_SIZE as u64), Vec::new());
        self.read_download(0..end).read_to_end(&mut start).map_err(Error::io(STORAGE))?;
        Ok(start)
    }

    pub(super) fn read_download(&self, part: Range<u64>) -> impl Read {
        range::reader(part, move |offset, buffer| self.read_download_at(offset, buffer))
    }

    /// Reads with retries. A download that stays unreadable is discarded, so that the next attempt fetches it again.
    fn read_download_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        for seconds in READ_DELAYS {
            match self.files.read_at(DOWNLOAD, offset, buffer) {
                Err(error) if error.raw_os_error() == Some(EIO) => self.host.sleep(Duration::from_secs(seconds)),
                result => return result,
            }
        }
        self.files.read_at(DOWNLOAD, offset, buffer).inspect_err(|_| drop(self.discard_download()))
    }

    pub(super) fn download_size(&self) -> Result<u64, Error> {
        self.files.size(DOWNLOAD).map_err(Error::io(STORAGE))
    }

    pub(super) fn discard_download(&self) -> Result<(), Error> {
        self.files.remove(DOWNLOAD).map_err(Error::io("cannot remove the downloaded update"))
    }

    pub(super) fn publish_progress(&self, header: &Header, phase: Phase, done: u64, total: u64) {
        self.host.publish(&Status {
            phase,
            target: Some(header.release().version.clone()),
            message: None,
            bytes_done: Some(done),
            bytes_total: Some(total),
            file_size: Some(header.file_size()),
            delta: Some(header.base().is_some()),
            ..self.status()
        });
    }
}

/// Returns whether a location is an HTTP or HTTPS URL.
pub(super) fn is_url(location: &str) -> bool {
    let scheme = location.split_once("://").map_or("", |(scheme, _)| scheme);
    scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https")
}

fn check_size(size: Option<u64>, header: &Header) -> Result<(), Error> {
    match size {
        Some(size) if size < header.file_size() => Err(Error::Truncated { size, expected: header.file_size() }),
        _ => Ok(()),
    }
}
