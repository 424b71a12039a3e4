//! The batches that wait for the receiver, as numbered files. Each is the compressed body of one request.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use husk_util::task::spawn_blocking;
use husk_util::{Durability, FileMode, Replacement, parent_dir};

use super::outcome::Rejections;

/// The unit in which files take disk space.
const BLOCK: u64 = 4 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Signal {
    Logs,
    Metrics,
}

impl Signal {
    /// Returns the path of its requests.
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Logs => "v1/logs",
            Self::Metrics => "v1/metrics",
        }
    }

    fn name(self) -> &'static str {
        self.path().trim_start_matches("v1/")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) signal: Signal,
    pub(super) body: Vec<u8>,
}

impl Batch {
    pub(super) fn new(signal: Signal, request: &str) -> Self {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        // Writing to memory cannot fail.
        let body = encoder.write_all(request.as_bytes()).and_then(|()| encoder.finish());
        Self { signal, body: body.unwrap_or_default() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    number: u64,
    signal: Signal,
    size: u64,
    /// Whether the file could not be read. It is passed over until the next retry.
    is_unreadable: bool,
    rejections: Rejections,
}

impl Entry {
    fn is_waiting(&self, signal: Signal) -> bool {
        self.signal == signal && !self.is_unreadable
    }
}

pub(super) struct Queue {
    dir: PathBuf,
    limit: u64,
    entries: VecDeque<Entry>,
    /// Whether the batches of earlier runs are known. Until then, a new one could overwrite them.
    is_listed: bool,
    /// Number of batches that were lost in this run.
    pub(super) dropped: u64,
}

impl Queue {
    /// Lists the batches of earlier runs, and removes incomplete files. Blocks.
    pub(super) fn open(dir: PathBuf, limit: u64) -> Self {
        let entries = list(&dir);
        Self { dir, limit, is_listed: entries.is_ok(), entries: entries.unwrap_or_default(), dropped: 0 }
    }

    /// Makes the batches available again that could not be listed or read.
    pub(super) async fn retry_unreadable(&mut self) {
        self.entries.iter_mut().for_each(|entry| entry.is_unreadable = false);

        let dir = self.dir.clone();
        if !self.is_listed
            && let Ok(Ok(entries)) = spawn_blocking(move || list(&dir)).await
        {
            self.entries = entries;
            self.is_listed = true;
        }
    }

    /// Returns the number of batches of a signal that wait.
    pub(super) fn count(&self, signal: Signal) -> usize {
        self.entries.iter().filter(|entry| entry.is_waiting(signal)).count()
    }

    /// Returns the history of the oldest batch of a signal.
    pub(super) fn rejections(&mut self, signal: Signal) -> Option<&mut Rejections> {
        let index = self.index(signal, 0)?;
        Some(&mut self.entries[index].rejections)
    }

    fn index(&self, signal: Signal, position: usize) -> Option<usize> {
        (0..self.entries.len()).filter(|&index| self.entries[index].is_waiting(signal)).nth(position)
    }

    /// Appends a batch, and drops the oldest ones that no longer fit.
    pub(super) async fn push(&mut self, batch: Batch) {
        let Some((path, evicted)) = self.reserve(&batch) else { return };
        let written = spawn_blocking(move || write(&path, &batch.body, &evicted)).await;
        if let Ok(Err(error)) = written {
            tracing::debug!(%error, "cannot queue an OTLP batch");
            self.entries.pop_back();
            self.dropped += 1;
        }
    }

    /// Like [`push`](Self::push), but blocks.
    pub(super) fn push_now(&mut self, batch: &Batch) {
        let Some((path, evicted)) = self.reserve(batch) else { return };
        // The agent is exiting, so nothing else can be done with the batch.
        let _ = write(&path, &batch.body, &evicted);
    }

    /// Returns the first intact batch of a signal from `position` on, where the oldest has position 0.
    pub(super) async fn get(&mut self, signal: Signal, position: usize) -> Option<Batch> {
        loop {
            let index = self.index(signal, position)?;
            let entry = self.entries[index];
            let path = self.path(entry);
            let read = move || {
                fs::read(path)
                    .map(|body| io::copy(&mut GzDecoder::new(&body[..]), &mut io::sink()).is_ok().then_some(body))
            };

            match spawn_blocking(read).await.ok()? {
                Ok(Some(body)) => return Some(Batch { signal: entry.signal, body }),
                // The node may be out of descriptors.
                Err(error) if husk_util::Shortage::from_error(&error).is_some() => return None,
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    self.entries[index].is_unreadable = true;
                    continue;
                }
                Ok(None) | Err(_) => self.dropped += 1,
            }
            self.remove(signal, position).await;
        }
    }

    pub(super) async fn remove(&mut self, signal: Signal, position: usize) {
        let index = self.index(signal, position);
        if let Some(path) = index.and_then(|index| self.entries.remove(index)).map(|entry| self.path(entry)) {
            // A file that stays is sent again after the next start.
            let _ = spawn_blocking(move || fs::remove_file(path)).await;
        }
    }

    /// Adds the entry of a batch. Returns its path, and those of the batches that it displaces.
    fn reserve(&mut self, batch: &Batch) -> Option<(PathBuf, Vec<PathBuf>)> {
        if !self.is_listed {
            self.dropped += 1;
            return None;
        }

        let number = self.entries.back().map_or(0, |last| last.number.saturating_add(1));
        let size = (batch.body.len() as u64).next_multiple_of(BLOCK);
        let entry =
            Entry { number, signal: batch.signal, size, is_unreadable: false, rejections: Rejections::default() };
        let mut total = self.entries.iter().map(|entry| entry.size).sum::<u64>() + entry.size;

        let mut evicted = Vec::new();
        while total > self.limit
            && let Some(oldest) = self.entries.pop_front()
        {
            total -= oldest.size;
            self.dropped += 1;
            evicted.push(self.path(oldest));
        }
        self.entries.push_back(entry);
        Some((self.path(entry), evicted))
    }

    fn path(&self, entry: Entry) -> PathBuf {
        self.dir.join(format!("{:012}.{}", entry.number, entry.signal.name()))
    }
}

fn list(dir: &Path) -> io::Result<VecDeque<Entry>> {
    let parse = |file: &fs::DirEntry| {
        let name = file.file_name();
        let (number, extension) = name.to_str()?.split_once('.')?;
        let signal = [Signal::Logs, Signal::Metrics].into_iter().find(|signal| signal.name() == extension)?;
        let size = file.metadata().map_or(BLOCK, |file| file.len().next_multiple_of(BLOCK));
        Some(Entry {
            number: number.parse().ok()?,
            signal,
            size,
            is_unreadable: false,
            rejections: Rejections::default(),
        })
    };
    let files = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(VecDeque::new()),
        files => files?,
    };

    let mut entries = Vec::new();
    for file in files {
        let file = file?;
        match parse(&file) {
            Some(entry) => entries.push(entry),
            None => drop(fs::remove_file(file.path())),
        }
    }
    entries.sort();
    Ok(entries.into())
}

fn write(path: &Path, body: &[u8], evicted: &[PathBuf]) -> io::Result<()> {
    evicted.iter().for_each(|old| drop(fs::remove_file(old)));
    fs::DirBuilder::new().recursive(true).mode(0o700).create(parent_dir(path))?;
    Replacement::new(path, FileMode::PRIVATE, Durability::New).write(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn newest_intact_batches_survive_in_order() {
        let dir = tempfile::tempdir().expect("a directory");
        let open = || Queue::open(dir.path().join("otlp"), 3 * BLOCK);
        let batch = |number: u8| {
            Batch::new(if number.is_multiple_of(2) { Signal::Logs } else { Signal::Metrics }, &number.to_string())
        };

        let mut queue = open();
        for number in 0..12 {
            queue.push(batch(number)).await;
        }
        assert_eq!(queue.dropped, 9);
        fs::write(dir.path().join("otlp/000000000010.logs"), "damaged").expect("written");

        let mut queue = open();
        for number in [9, 11] {
            assert_eq!(queue.get(Signal::Metrics, 0).await, Some(batch(number)));
            queue.remove(Signal::Metrics, 0).await;
        }
        assert_eq!((queue.get(Signal::Logs, 0).await, queue.dropped), (None, 1));
        assert_eq!(fs::read_dir(dir.path().join("otlp")).expect("listed").count(), 0);
    }

    #[tokio::test]
    async fn unreadable_batches_are_sent_later() {
        for name in ["otlp", "otlp/000000000000.logs"] {
            let dir = tempfile::tempdir().expect("a directory");
            let [path, away] = [name, "away"].map(|name| dir.path().join(name));
            let open = || Queue::open(dir.path().join("otlp"), 3 * BLOCK);
            let batch = Batch::new(Signal::Logs, "kept");
            open().push(batch.clone()).await;

            fs::rename(&path, &away).expect("renamed");
            std::os::unix::fs::symlink(&path, &path).expect("linked");
            let mut queue = open();
            assert_eq!(queue.get(Signal::Logs, 0).await, None);

            fs::remove_file(&path).and_then(|()| fs::rename(&away, &path)).expect("put back");
            queue.push(Batch::new(Signal::Logs, "later")).await;
            queue.retry_unreadable().await;
            assert_eq!(queue.get(Signal::Logs, 0).await, Some(batch));
        }
    }
}
