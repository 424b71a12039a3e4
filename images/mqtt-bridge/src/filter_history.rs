//! Records the filters of `MQTT_SUBSCRIBE`, because MQTT cannot list the subscriptions of a persistent session.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use husk_guest::warn;
use mqtt_proto::TopicFilter;

use crate::message::is_portable_topic;

const MAX_OBSOLETE: usize = 64;

/// Adds the current filters to a file with one filter per line, and returns its other filters.
///
/// Errors are not fatal: a forgotten subscription only causes traffic that the bridge ignores.
pub(crate) fn update(path: &Path, current: &[TopicFilter]) -> Vec<TopicFilter> {
    let old = match fs::read_to_string(path) {
        Err(cause) if !matches!(cause.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {
            warn!("cannot read {}: {cause}; check the disk, or delete the file", path.display());
            return Vec::new();
        }
        old => old.unwrap_or_default(),
    };
    let known = old.lines().filter(|line| is_portable_topic(line)).filter_map(|line| line.try_into().ok());
    let obsolete: Vec<TopicFilter> = known.filter(|filter| !current.contains(filter)).take(MAX_OBSOLETE).collect();

    let new: String = current.iter().chain(&obsolete).map(|filter| format!("{filter}\n")).collect();
    if new != old
        && let Err(cause) = replace(path, &new)
    {
        warn!("cannot write {}: {cause}; check the free space of the volume", path.display());
    }
    obsolete
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let staged = path.with_extension("new");
    let mut file = File::create(&staged)?;
    file.write_all(text.as_bytes())?;
    file.sync_data()?;
    fs::rename(staged, path)
}
