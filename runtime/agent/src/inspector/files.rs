//! Reads the system files that help to diagnose a node.
//!
//! Only the files that are listed here are read. Keys, tokens, the store, volumes and `board.yaml`, which can hold a
//! Wi-Fi passphrase, are not among them.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

/// The files of every Linux machine.
const SYSTEM_FILES: &[&str] = &[
    "/etc/os-release",
    "/etc/resolv.conf",
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/net/dev",
    "/proc/net/if_inet6",
    "/proc/net/ipv6_route",
    "/proc/net/route",
    "/proc/partitions",
    "/proc/self/mounts",
    "/proc/uptime",
    "/proc/version",
];
/// A file that exists only in the image of a board. Elsewhere, `/data` does not belong to Husk.
const BOARD_MARKER: &str = "/etc/husk/board.yaml";
/// The persistent log and the release of a board.
const BOARD_FILES: &[&str] = &["/data/messages", "/data/messages.old", "/etc/husk/release.json"];
/// The directory with the kernel crash logs of a board.
const CRASH_DIR: &str = "/data/crashes";
/// Maximum number of kernel crash logs, which is as many as a board keeps.
const MAX_CRASH_LOGS: usize = 10;
/// Maximum number of bytes that are returned of one file. Its last lines are kept.
const MAX_FILE_BYTES: usize = 192 << 10;
/// Maximum number of bytes that are read of one file.
const MAX_READ_BYTES: u64 = 4 << 20;

/// Returns the text of the system's logs and settings that exist on this machine, by their path without the leading
/// slash. The agent's `config_file` is named `config.yaml`. Blocks if the disk is slow.
///
/// The text is not redacted. The configuration, for example, can hold the password of a proxy.
pub fn diagnostic_files(config_file: Option<&Path>) -> BTreeMap<String, String> {
    let mut paths: Vec<PathBuf> = SYSTEM_FILES.iter().map(PathBuf::from).collect();
    if is_board() {
        paths.extend(BOARD_FILES.iter().map(PathBuf::from));
        let crashes = fs::read_dir(CRASH_DIR).into_iter().flatten().flatten();
        paths.extend(crashes.take(MAX_CRASH_LOGS).map(|entry| entry.path()));
    }
    let named = paths.iter().map(|path| (path.to_string_lossy().trim_start_matches('/').to_owned(), path.as_path()));
    let named = named.chain(config_file.map(|path| ("config.yaml".to_owned(), path)));
    let read = |(name, path): (String, &Path)| match last_lines(path) {
        Ok(text) => Some((name, text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => Some((name, format!("cannot read {}: {error}\n", path.display()))),
    };
    named.filter_map(read).collect()
}

/// Returns whether this machine is a board, on which Husk is process 1.
pub(crate) fn is_board() -> bool {
    Path::new(BOARD_MARKER).exists()
}

/// Returns the last whole lines of a file, so that no credential is cut in a way that hides it from redaction.
fn last_lines(path: &Path) -> io::Result<String> {
    // Opening a pipe, such as `--config <(…)`, would block.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let (mut lines, mut size) = (VecDeque::new(), 0);
    for line in BufReader::new(File::open(path)?.take(MAX_READ_BYTES)).split(b'\n') {
        let line = format!("{}\n", String::from_utf8_lossy(&line?));
        size += line.len();
        lines.push_back(line);
        while size > MAX_FILE_BYTES {
            size -= lines.pop_front().map_or(size, |oldest| oldest.len());
        }
    }
    Ok(lines.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_file_keeps_its_last_lines() {
        let dir = tempfile::tempdir().expect("a directory");
        let config = dir.path().join("husk.yaml");
        fs::write(&config, format!("# first\n{}# last\n", "# 0123456789\n".repeat(50_000))).expect("written");
        let files = diagnostic_files(Some(&config));
        let text = &files["config.yaml"];
        assert!(text.len() <= MAX_FILE_BYTES && text.starts_with("# 0123456789\n") && text.ends_with("# last\n"));
        assert!(files["proc/meminfo"].contains("MemTotal"));
    }

    #[test]
    fn unreadable_file_is_reported() {
        let dir = tempfile::tempdir().expect("a directory");
        assert!(diagnostic_files(Some(dir.path()))["config.yaml"].ends_with(": not a regular file\n"));
        assert!(!diagnostic_files(Some(&dir.path().join("missing"))).contains_key("config.yaml"));
    }
}
