//! Time zones by name: files in the TZif format of RFC 8536, and a built-in table for containers without them.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use super::calendar::Time;
use super::zone::Offset;

/// The table that the agent uses for CronJobs. Each line has a POSIX rule and the zones that follow it today.
const RULES: &str = include_str!("../../../../../runtime/api/src/schedule/zones.txt");
const DEFAULT_DIRECTORY: &str = "/usr/share/zoneinfo";
/// Maximum size of a zone's file. Those of tzdata have less than 4 KiB.
const MAX_FILE_SIZE: u64 = 64 * 1024;
/// Maximum length of an abbreviation such as `CEST`.
const MAX_NAME_LENGTH: usize = 255;

/// The listed changes of a zone's offset.
#[derive(Default)]
pub(super) struct History {
    /// The first of these applies before the first change.
    offsets: Vec<Offset>,
    /// The time of each change, in ascending order, and the index of the new offset.
    changes: Vec<(i64, u8)>,
    /// Whether a rule takes over at the last change.
    has_rule: bool,
}

impl History {
    /// Returns the offset at a time, or `None` if the zone's rule applies.
    pub(super) fn offset(&self, time: Time) -> Option<&Offset> {
        let past = self.changes.partition_point(|(at, _)| *at <= time.seconds);
        if past == self.changes.len() && self.has_rule {
            return None;
        }
        self.offsets.get(self.changes[..past].last().map_or(0, |(_, index)| usize::from(*index)))
    }
}

/// Returns the current POSIX rule of a zone such as `Europe/Berlin`.
pub(super) fn built_in_rule(name: &str) -> Option<&'static str> {
    let mut rows = RULES.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' '));
    rows.find(|(_, names)| names.split(' ').any(|known| known == name)).map(|(rule, _)| rule)
}

/// Returns the history and the rule in the file that the values of `TZ` and `TZDIR` select, if it is valid.
pub(super) fn read(name: Option<&str>, directory: Option<&str>) -> Option<(History, String)> {
    let path = match name {
        Some(name) => Path::new(directory.filter(|path| !path.is_empty()).unwrap_or(DEFAULT_DIRECTORY)).join(name),
        // The native build exists for tests, which must not depend on the zone of the machine.
        None => cfg!(target_os = "wasi").then(|| PathBuf::from("/etc/localtime"))?,
    };
    fs::metadata(&path).ok().filter(|metadata| metadata.is_file() && metadata.len() <= MAX_FILE_SIZE)?;

    let mut bytes = Vec::new();
    File::open(path).ok()?.take(MAX_FILE_SIZE).read_to_end(&mut bytes).ok()?;
    parse(&bytes)
}

fn parse(mut bytes: &[u8]) -> Option<(History, String)> {
    // Since version 2, the first block is followed by one with 64-bit times and by the rule.
    let is_first_version = *bytes.get(4)? == 0;
    let history = block(&mut bytes, 4)?;
    if is_first_version {
        return Some((history, String::new()));
    }

    let history = block(&mut bytes, 8)?;
    let rule = str::from_utf8(bytes).ok()?.strip_prefix('\n')?.strip_suffix('\n')?;
    Some((History { has_rule: !rule.is_empty(), ..history }, rule.to_owned()))
}

/// Consumes a header and its data, in which a time has `width` bytes. Leap seconds are ignored.
fn block(bytes: &mut &[u8], width: usize) -> Option<History> {
    let header = bytes.split_off(..44).filter(|header| header.starts_with(b"TZif"))?;
    let counts = [20, 24, 28, 32, 36, 40].map(|at| usize::try_from(integer(&header[at..at + 4])).ok());
    let [ut_flags, standard_flags, leap_seconds, changes, types, letters] = counts;

    let mut take = |count: Option<usize>, size: usize| bytes.split_off(..count?.checked_mul(size)?);
    let times = take(changes, width)?;
    let indices = take(changes, 1)?;
    let types = take(types, 6)?;
    let names = take(letters, 1)?;
    take(leap_seconds, width + 4)?;
    take(standard_flags, 1)?;
    take(ut_flags, 1)?;

    let offset = |record: &[u8]| {
        let name = names.get(usize::from(record[5])..)?.split(|byte| *byte == 0).next()?;
        let seconds = integer(&record[..4]);
        (name.len() <= MAX_NAME_LENGTH).then(|| Offset { name: String::from_utf8_lossy(name).into_owned(), seconds })
    };
    // An index has one byte, so further records are unused.
    let offsets: Vec<Offset> = types.chunks(6).take(256).map(offset).collect::<Option<_>>()?;
    let changes = times.chunks(width).map(integer).zip(indices.iter().copied()).collect();

    let is_valid = indices.iter().all(|index| usize::from(*index) < offsets.len());
    is_valid.then_some(History { offsets, changes, has_rule: false })
}

/// Decodes a signed big-endian integer of up to 8 bytes.
fn integer(bytes: &[u8]) -> i64 {
    let sign = if bytes.first().is_some_and(|byte| *byte >= 0x80) { -1 } else { 0 };
    bytes.iter().fold(sign, |value, byte| (value << 8) | i64::from(*byte))
}
