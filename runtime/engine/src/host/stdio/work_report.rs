//! The log line with which a guest reports whether it does its job, such as `husk.dev/working: 2/3 pump: timeout`.

const PREFIX: &[u8] = b"husk.dev/working: ";
/// The levels that `wasi:logging` and the SDK put before a message.
const LEVELS: [&[u8]; 3] = [b"INFO  ", b"WARN  ", b"ERROR "];
/// Maximum number of characters of a cause.
const MAX_CAUSE: usize = 240;

/// A guest's count of its duties, such as the registers that it reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkReport {
    /// Number of duties that the guest fulfils.
    pub working: u32,
    /// Number of the other duties.
    pub failing: u32,
    /// The reason why one of them fails.
    pub cause: String,
}

impl WorkReport {
    /// Returns the report in a line of the log. A malformed one counts as a failure, so that its author notices it.
    pub(super) fn parse(line: &[u8]) -> Option<Self> {
        let line = LEVELS.iter().find_map(|level| line.strip_prefix(*level)).unwrap_or(line);
        let text = String::from_utf8_lossy(line.strip_prefix(PREFIX)?);

        Some(Self::parse_counts(text.trim()).unwrap_or_else(|| Self {
            working: 0,
            failing: 1,
            cause: "its line husk.dev/working is invalid; write two counts, such as 1/1".into(),
        }))
    }

    fn parse_counts(text: &str) -> Option<Self> {
        let (counts, cause) = text.split_once(' ').unwrap_or((text, ""));
        let (working, total) = counts.split_once('/')?;

        let working = working.parse().ok()?;
        let failing = total.parse::<u32>().ok()?.checked_sub(working)?;
        Some(Self { working, failing, cause: cause.chars().filter(|it| !it.is_control()).take(MAX_CAUSE).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_starts_its_line() {
        for (line, expected) in [
            ("husk.dev/working: 1/1\r", Some((1, 0))),
            ("INFO  husk.dev/working: 2/5 pump: timeout", Some((2, 3))),
            ("husk.dev/working: 2/1", Some((0, 1))),
            ("husk.dev/working: yes", Some((0, 1))),
            ("INFO  received husk.dev/working: 0/1", None),
        ] {
            assert_eq!(WorkReport::parse(line.as_bytes()).map(|it| (it.working, it.failing)), expected, "{line}");
        }
    }
}
