//! The log lines with which a guest reports whether it does its job.
//!
//! `husk.dev/duties: meter=ok pump=timeout` names all of its duties, and `husk.dev/working: 1/2 pump: timeout` counts
//! them. A guest may log either line, or both.

use std::sync::Arc;

use husk_release::{COUNTS_LINE, DUTIES_LINE, DutyReport, WorkReport};

const COUNTS_PREFIX: &[u8] = b"husk.dev/working: ";
const DUTIES_PREFIX: &[u8] = b"husk.dev/duties:";
/// The levels that `wasi:logging` and the SDK put before a message.
const LEVELS: [&[u8]; 3] = [b"INFO  ", b"WARN  ", b"ERROR "];
/// Maximum number of characters of a cause.
const MAX_CAUSE: usize = 240;
const MAX_DUTIES: usize = 256;
/// Maximum length of a duty's name, in bytes.
const MAX_NAME: usize = 128;
/// Maximum length of a duty's state, in bytes.
const MAX_STATE: usize = 64;
/// Maximum length of a list of duties, in bytes. A list that `wasi:logging` has truncated exceeds it.
const MAX_LIST: usize = 15_000;

/// A line of the log that is a report.
#[derive(Debug)]
pub(super) struct ReportLine {
    pub(super) seq: u64,
    pub(super) text: Arc<[u8]>,
    /// Whether the line has no line feed.
    pub(super) partial: bool,
}

/// The latest report lines of a log. They are parsed when they are read, so that a flood of them costs little.
#[derive(Debug, Default)]
pub(super) struct ReportLines {
    counts: Option<ReportLine>,
    duties: Option<ReportLine>,
    /// A newer list of duties, whose counts may be about to follow.
    next_duties: Option<ReportLine>,
    is_unread: bool,
}

impl ReportLines {
    /// Returns whether a line is a report.
    pub(super) fn accepts(text: &[u8]) -> bool {
        content(text, COUNTS_PREFIX).is_some() || content(text, DUTIES_PREFIX).is_some()
    }

    /// Records a line that [`Self::accepts`].
    pub(super) fn push(&mut self, line: ReportLine) {
        if content(&line.text, DUTIES_PREFIX).is_some() {
            self.next_duties = Some(line);
        } else {
            self.counts = Some(line);
            self.stop_awaiting_counts();
            self.is_unread = true;
        }
    }

    /// Returns whether a line from the sequence number `first` on has been recorded.
    pub(super) fn has_line_from(&self, first: u64) -> bool {
        self.next_duties.as_ref().or(self.counts.as_ref()).is_some_and(|line| line.seq >= first)
    }

    /// Returns whether the latest line is a list of duties that is not part of the report yet.
    pub(super) fn awaits_counts(&self) -> bool {
        self.next_duties.is_some()
    }

    /// Makes the latest list of duties part of the report.
    pub(super) fn stop_awaiting_counts(&mut self) {
        if let Some(line) = self.next_duties.take() {
            self.duties = Some(line);
            self.is_unread = true;
        }
    }

    /// Returns the report of the lines from the sequence number `first` on, unless it has been read.
    pub(super) fn take(&mut self, first: u64) -> Option<WorkReport> {
        if !std::mem::take(&mut self.is_unread) {
            return None;
        }

        let counts = self.counts.as_ref().filter(|line| line.seq >= first).map(parse_counts);
        let duties = self.duties.as_ref().filter(|line| line.seq >= first).map(parse_duties);

        // A malformed line is a failure, so that its author notices it.
        match (counts, duties) {
            (None, None) => None,
            (_, Some(Err(remedy))) => Some(with_duty(invalid(DUTIES_LINE, remedy), DUTIES_LINE)),
            (None, Some(Ok(duties))) => Some(from_duties(duties)),
            (Some(Some(counts)), duties) => {
                Some(WorkReport { duties: duties.and_then(Result::ok).unwrap_or_default(), ..counts })
            }
            (Some(None), duties) => {
                let report = invalid(COUNTS_LINE, "write two counts, such as 1/1");
                Some(if duties.is_some() { with_duty(report, COUNTS_LINE) } else { report })
            }
        }
    }
}

fn from_duties(duties: Vec<DutyReport>) -> WorkReport {
    let failing = duties.iter().filter(|duty| duty.symptom.is_some()).count() as u32;
    let cause = duties.iter().find_map(|duty| Some(format!("{}: {}", duty.name, duty.symptom.as_ref()?)));
    WorkReport { working: duties.len() as u32 - failing, failing, cause: cause.unwrap_or_default(), duties }
}

fn invalid(line: &str, remedy: &str) -> WorkReport {
    WorkReport { working: 0, failing: 1, cause: format!("its line {line} is invalid; {remedy}"), duties: Vec::new() }
}

/// Names the failure of an invalid report after its line.
fn with_duty(report: WorkReport, line: &str) -> WorkReport {
    WorkReport { duties: vec![DutyReport { name: line.into(), symptom: Some("invalid".into()) }], ..report }
}

/// Returns the rest of a line that starts with a prefix.
fn content<'a>(line: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    LEVELS.iter().find_map(|level| line.strip_prefix(*level)).unwrap_or(line).strip_prefix(prefix)
}

fn parse_counts(line: &ReportLine) -> Option<WorkReport> {
    let text = String::from_utf8_lossy(content(&line.text, COUNTS_PREFIX)?);
    let text = text.trim();
    let (counts, cause) = text.split_once(' ').unwrap_or((text, ""));
    let (working, total) = counts.split_once('/')?;

    let working = working.parse().ok()?;
    let failing = total.parse::<u32>().ok()?.checked_sub(working)?;
    let cause = cause.chars().filter(|it| !it.is_control()).take(MAX_CAUSE).collect();
    Some(WorkReport { working, failing, cause, duties: Vec::new() })
}

/// Returns the duties of a line, or the remedy if it is invalid.
fn parse_duties(line: &ReportLine) -> Result<Vec<DutyReport>, &'static str> {
    const SYNTAX: &str = "write entries such as meter=ok pump=timeout";

    let list = content(&line.text, DUTIES_PREFIX).unwrap_or_default();
    if line.partial || list.len() > MAX_LIST {
        return Err("keep it within 15000 bytes and the log's size, and end it with a line feed");
    }

    let mut duties = Vec::<DutyReport>::new();
    for (index, entry) in String::from_utf8_lossy(list).split_ascii_whitespace().enumerate() {
        let (name, state) = entry.rsplit_once('=').ok_or(SYNTAX)?;
        if name.is_empty() || state.is_empty() || entry.chars().any(char::is_control) {
            return Err(SYNTAX);
        }
        if name.len() > MAX_NAME || state.len() > MAX_STATE {
            return Err("keep each name within 128 bytes, and each state within 64");
        }
        if index == MAX_DUTIES {
            return Err("list at most 256 duties");
        }

        // A duty that is listed twice fails if either entry does.
        let symptom = (state != "ok").then(|| state.to_owned());
        match duties.iter_mut().find(|duty| duty.name == name) {
            Some(duty) => duty.symptom = duty.symptom.take().or(symptom),
            None => duties.push(DutyReport { name: name.into(), symptom }),
        }
    }
    Ok(duties)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::WorkReport;
    use crate::host::stdio::log::{Log, Stream};

    /// Returns the next report from the line `first` on, or `None` if there is none.
    async fn next(log: &Log, first: u64) -> Option<WorkReport> {
        tokio::time::timeout(Duration::from_secs(60), log.next_work_report(first)).await.ok()
    }

    fn write(log: &Log, lines: &str) {
        log.write(Stream::Stdout, format!("{lines}\n").as_bytes());
    }

    async fn report(lines: &str) -> Option<WorkReport> {
        let log = Log::default();
        write(&log, lines);
        next(&log, 0).await
    }

    /// Returns the counts and the duties of a report as text.
    fn summary(report: WorkReport) -> String {
        let duties = report.duties.iter().map(|it| format!(" {}:{}", it.name, it.symptom.as_deref().unwrap_or("-")));
        format!("{}+{}{}", report.working, report.failing, String::from_iter(duties))
    }

    #[tokio::test(start_paused = true)]
    async fn report_starts_its_line() {
        for (lines, expected) in [
            ("husk.dev/working: 1/1\r", Some("1+0")),
            ("INFO  husk.dev/working: 2/5 pump: timeout", Some("2+3")),
            ("husk.dev/working: 2/1", Some("0+1")),
            ("husk.dev/working: yes", Some("0+1")),
            ("INFO  received husk.dev/working: 0/1", None),
            ("WARN  husk.dev/duties: a=ok  a/b=c=refused\r", Some("1+1 a:- a/b=c:refused")),
            ("husk.dev/duties: a=ok a=late a=ok", Some("0+1 a:late")),
            ("husk.dev/duties:", Some("0+0")),
            ("received husk.dev/duties: a=late", None),
            ("husk.dev/duties: a=ok b=late\nhusk.dev/working: 7/9", Some("7+2 a:- b:late")),
            ("husk.dev/working: 7/9\nhusk.dev/duties: a=ok", Some("7+2 a:-")),
            ("husk.dev/duties: a=ok\nhusk.dev/working: yes", Some("0+1 husk.dev/working:invalid")),
        ] {
            let log = Log::default();
            write(&log, lines);

            let first = next(&log, 0).await;
            assert_eq!(next(&log, 0).await.or(first).map(summary).as_deref(), expected, "{lines}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn invalid_list_fails_with_its_remedy() {
        let list = |count: usize, width: usize| String::from_iter((0..count).map(|it| format!(" {it:0width$}=ok")));
        assert_eq!(report(&format!("husk.dev/duties:{}", list(256, 50))).await.unwrap().working, 256);

        for (list, remedy) in [
            (" meter".into(), "such as meter=ok"),
            (" =ok".into(), "such as meter=ok"),
            (" meter=".into(), "such as meter=ok"),
            (" \x1b[2J=ok".into(), "such as meter=ok"),
            (list(1, 129), "128 bytes"),
            (format!(" a={}", "x".repeat(65)), "within 64"),
            (list(257, 3), "256 duties"),
            (list(150, 100), "15000 bytes"),
            (list(250, 100), "15000 bytes"),
        ] {
            let report = report(&format!("husk.dev/duties:{list}\nhusk.dev/working: 1/1")).await.unwrap();
            assert!(report.cause.contains(remedy), "{list}: {}", report.cause);
            assert_eq!(summary(report), "0+1 husk.dev/duties:invalid");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lines_of_an_earlier_instance_are_ignored() {
        let log = Log::default();
        write(&log, "husk.dev/duties: a=late\nhusk.dev/working: 0/1\nhusk.dev/duties: b=late");
        assert_eq!(next(&log, 3).await, None);

        write(&log, "husk.dev/working: 2/2");
        assert_eq!(next(&log, 3).await.map(summary).unwrap(), "2+0");

        write(&log, "husk.dev/duties: c=late");
        let report = next(&log, 4).await.unwrap();
        assert_eq!(report.cause, "c: late");
        assert_eq!(summary(report), "0+1 c:late");
    }

    #[tokio::test(start_paused = true)]
    async fn list_waits_for_its_counts() {
        let log = Log::default();
        write(&log, "husk.dev/duties: a=ok\nhusk.dev/working: 1/1\nhusk.dev/duties: a=late");
        assert_eq!(next(&log, 0).await.map(summary).unwrap(), "1+0 a:-");

        let (report, ()) = tokio::join!(next(&log, 0), async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            write(&log, "husk.dev/working: 0/1");
        });
        assert_eq!(report.map(summary).unwrap(), "0+1 a:late");
        assert_eq!(next(&log, 0).await, None);
    }
}
