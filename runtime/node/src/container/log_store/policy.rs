//! The settings that determine which output is saved, and how much.

use std::time::Duration;

use serde::Deserialize;

/// The output that is saved to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum LogPersistence {
    /// The end of each instance's output is saved when the instance exits, and the rest when the node needs its memory.
    Tail,
    /// All output is saved while it is written, in rotated files.
    All,
}

/// The limits of saved logs. Sizes are in bytes. Start from `LogPolicy::default()`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPolicy {
    /// The output that is saved.
    pub persist: LogPersistence,
    /// Maximum size of the tail of one instance.
    pub tail_size: u64,
    /// Size at which a file is rotated.
    pub max_file_size: u64,
    /// Maximum number of files of one instance.
    pub max_files: u32,
    /// Maximum disk space of all saved logs.
    pub max_size: u64,
    /// Average amount that may be written in a day, including an estimate of the file system's overhead.
    pub writes_per_day: u64,
    /// Time for which the output of a running container is collected before it is written.
    pub flush_interval: Duration,
}

impl Default for LogPolicy {
    fn default() -> Self {
        Self {
            persist: LogPersistence::Tail,
            tail_size: 16 << 10,
            max_file_size: 512 << 10,
            max_files: 4,
            max_size: 32 << 20,
            writes_per_day: 128 << 20,
            flush_interval: Duration::from_secs(10),
        }
    }
}
