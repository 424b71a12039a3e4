//! Writes to a board's flash in steps of one request or two, between which the line serves other clients.

use std::convert::Infallible;
use std::sync::Arc;

use anyhow::{Result, bail};
use husk_mcu_wire::SECTOR;
use husk_mcu_wire::frame;
use husk_mcu_wire::node::{Area, Refusal, Request, v3};
use tokio::sync::Notify;

use super::Handle;
use super::line::Line;

/// The progress of an upload, which stays valid until the board restarts. From a new position, firmware of version 3
/// still skips the pages that it already has.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Position {
    /// Number of bytes that the board has.
    pub(super) written: usize,
    /// End of the erased range that follows them.
    erased: usize,
    /// Size of the next write. A board accepts a repeated write only with its original size.
    part: usize,
}

impl Position {
    /// Describes the progress in steps of 10 %, because each change is a write to the API.
    pub(super) fn describe(self, total: usize) -> String {
        format!("{} % of {} kB", self.written * 10 / total.max(1) * 10, total.div_ceil(1000))
    }

    /// Skips, erases or writes the next part of `bytes`, and returns the position after it.
    pub(super) async fn advance(self, line: &Line, area: Area, bytes: &[u8]) -> Result<Self> {
        let (area, base) = match area {
            Area::Place(first) => (Area::Place(first + (self.written / SECTOR) as u8), self.written / SECTOR * SECTOR),
            Area::Firmware => (area, 0),
        };
        let offset = (self.written - base) as u32;
        let sector_end = (self.written / SECTOR + 1) * SECTOR;
        let up_to = |end: usize| &bytes[self.written..end.min(sector_end).min(bytes.len())];
        let next = |written, erased| Self { written, erased, part: line.noise().part_size() };

        if self.written < self.erased {
            let bytes = up_to(self.erased.min(self.written + self.part));
            line.ask(Request::Write { area, offset, bytes }).await?;
            return Ok(next(self.written + bytes.len(), self.erased));
        }

        let block = up_to(self.written + v3::MAX_CHECKED as usize);
        if has_content(line, area, offset, block).await? {
            return Ok(next(self.written + block.len(), 0));
        }

        match line.ask_v3(v3::Request::ErasePage { area, offset }).await? {
            Some(v3::Response::Erased { start, end }) if (start..end).contains(&offset) => {
                Ok(next(base + start as usize, base.saturating_add(end as usize)))
            }
            Some(_) => bail!(Refusal::NotUnderstood),
            None => line.ask(Request::Erase { area, offset }).await.map(|_| next(self.written, sector_end)),
        }
    }
}

/// Returns whether the flash is known to hold these bytes.
pub(super) async fn has_content(line: &Line, area: Area, offset: u32, bytes: &[u8]) -> Result<bool> {
    let response = line.ask_v3(v3::Request::Checksum { area, offset, length: bytes.len() as u32 }).await?;
    Ok(matches!(response, Some(v3::Response::Checksum(sum)) if sum == frame::checksum(bytes)))
}

/// The upload of a pod. A board has one at a time, which outlives a session.
#[derive(Clone)]
pub(super) struct Upload {
    /// The pod's [label](super::document::label).
    pub(super) label: String,
    pub(super) place: u8,
    pub(super) bundle: Arc<[u8]>,
    pub(super) progress: Result<Position, Refusal>,
}

/// Advances the upload that the passes have chosen, and notifies `ended` of its end. Runs until the line fails.
pub(super) async fn run(handle: &Handle, line: &Line, ended: &Notify) -> Result<Infallible> {
    loop {
        let upload = handle.live().upload.clone();
        match upload {
            Some(Upload { place, bundle, progress: Ok(position), .. }) if position.written < bundle.len() => {
                let progress = match position.advance(line, Area::Place(place), &bundle).await {
                    Ok(next) => Ok(next),
                    Err(error) => Err(error.downcast::<Refusal>()?),
                };

                // A pass may have replaced the upload meanwhile.
                if let Some(upload) = &mut handle.live().upload
                    && Arc::ptr_eq(&upload.bundle, &bundle)
                    && (upload.place, upload.progress) == (place, Ok(position))
                {
                    upload.progress = progress;
                }
            }
            _ => {
                ended.notify_one();
                handle.0.upload_started.notified().await;
            }
        }
    }
}
