//! A copy of the lines that are neither delivered nor queued on the disk. It is on a tmpfs, so it survives a crash of the
//! agent without wearing the flash, and its functions do not block.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use husk_engine::{RawLine, Stream};
use husk_node::has_spare_memory;
use serde::{Deserialize, Serialize};

use super::logs::{Line, Origin};

/// Name of the file. It exists from the start of the export until its regular end.
const FILE: &str = "_otlp";
const CRASH_NOTE: &str = "husk: the agent has crashed; the last lines of its containers may be missing";

/// One line of the file, in the postcard format.
#[derive(Deserialize, Serialize)]
struct Record<'a> {
    /// The namespace, the pod, its UID and the container, unless they are those of the previous record.
    #[serde(borrow)]
    origin: Option<[&'a str; 4]>,
    is_stderr: bool,
    time: SystemTime,
    text: &'a [u8],
}

pub(super) struct Spool(PathBuf);

impl Spool {
    pub(super) fn new(dir: &Path) -> Self {
        Self(dir.join(FILE))
    }

    /// Returns the lines that a crashed agent has left, followed by one that marks the gap.
    pub(super) fn recover(&self) -> Vec<Line> {
        let Ok(bytes) = fs::read(&self.0) else { return Vec::new() };
        let agent = Arc::new(Origin { container: "husk".into(), ..Origin::default() });
        let line = |stream, time, text: &[u8]| RawLine { seq: 0, stream, time, text: text.into(), partial: false };

        let (mut lines, mut origin, mut rest) = (Vec::new(), agent.clone(), &bytes[..]);
        while let Ok((record, after)) = postcard::take_from_bytes::<Record<'_>>(rest) {
            if let Some([namespace, pod, uid, container]) = record.origin.map(|names| names.map(str::to_owned)) {
                origin = Arc::new(Origin { namespace, pod, uid, container });
            }
            let stream = if record.is_stderr { Stream::Stderr } else { Stream::Stdout };
            lines.push(Line { origin: origin.clone(), line: line(stream, record.time, record.text) });
            rest = after;
        }

        lines.push(Line { origin: agent, line: line(Stream::Stderr, SystemTime::now(), CRASH_NOTE.as_bytes()) });
        lines
    }

    /// Appends lines. After an error, only [`replace`](Self::replace) may follow.
    pub(super) fn append(&self, lines: &[Line]) -> io::Result<()> {
        File::options().append(true).open(&self.0)?.write_all(&self.encode(lines)?)
    }

    /// Makes these lines the only ones. After an error, the file is empty, so that it still shows a crash.
    pub(super) fn replace(&self, lines: &[Line]) -> io::Result<()> {
        fs::create_dir_all(husk_util::parent_dir(&self.0))?;

        let new = self.0.with_extension("new");
        let replaced = self.encode(lines).and_then(|bytes| fs::write(&new, bytes));
        replaced.and_then(|()| fs::rename(&new, &self.0)).inspect_err(|_| drop(File::create(&self.0)))
    }

    pub(super) fn remove(self) {
        let _ = fs::remove_file(self.0);
    }

    fn encode(&self, lines: &[Line]) -> io::Result<Vec<u8>> {
        if !has_spare_memory(&self.0) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        let (mut bytes, mut previous) = (Vec::new(), None);
        for Line { origin, line } in lines {
            let names = [&origin.namespace, &origin.pod, &origin.uid, &origin.container].map(String::as_str);
            let origin = (previous.replace(names) != Some(names)).then_some(names);
            let record = Record { origin, is_stderr: line.stream == Stream::Stderr, time: line.time, text: &line.text };
            bytes.extend(postcard::to_allocvec(&record).map_err(|error| io::Error::other(error.to_string()))?);
        }
        Ok(bytes)
    }
}
