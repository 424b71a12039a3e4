//! Selects the log for a request, from memory and from disk.
//!
//! An instance is one run of a container: every restart creates a new one. All instances of a container share one log
//! in memory, and each has its own on disk.

use std::time::{Duration, SystemTime};

use husk_apiserver::{ApiError, LogLine, LogSource, Target};
use husk_core::io::PodUid;
use husk_engine::{RawLine, last_raw_lines, next_raw_line};
use husk_node::container::log_store::{LogStore, SavedExit, SavedLog};
use husk_node::container::logs::{Instance, Instances, Logs, Output, State};
use husk_node::{Tail, cut_note, saved_raw_lines};
use jiff::Timestamp;
use serde_json::Value;
use tokio::sync::{mpsc, watch};

/// Number of lines buffered for a client that follows a log. A slower client gets a note for the lines that it misses.
const FOLLOW_BUFFER_LINES: usize = 64;
/// Maximum time for which a request waits for the first output of a container that has only just started.
const MAX_START_DELAY: Duration = Duration::from_secs(1);
const GAP_NOTE: &str = "husk: lines may be missing here, because the container logs faster than its output is saved";
const END_NOTE: &str = "husk: the container ended with the agent; its last lines may be missing";
const STATUS_LISTS: [&str; 3] = ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];

/// Returns the log of the current or the previous instance of a container. Lines before `tail` may be left out.
pub(super) async fn read(
    logs: &Logs,
    target: Target<'_>,
    previous: bool,
    follow: bool,
    tail: Tail,
) -> Result<LogSource, ApiError> {
    let output = logs.output(&PodUid::from(target.uid()), target.container).unwrap_or_default();
    let Instances { last, previous: before_last } = output.instances.borrow().clone();
    let id = requested_id(target, previous).unwrap_or_default().to_owned();
    let exact = last.iter().chain(&before_last).find(|instance| instance.id() == id).cloned();
    // The status may lag behind the node, so the instances in memory take precedence.
    if let Some(instance) = if previous { exact.or(before_last) } else { last.clone() } {
        return Ok(from_memory(logs, target, output, instance, follow, tail).await);
    }
    if let Some(log) = from_disk(logs, target, move |store, pod, name| store.read_ended(pod, name, &id, tail)).await {
        let mut lines: Vec<LogLine> = saved_raw_lines(&log).iter().map(log_line).collect();
        if let Some(last) = lines.last_mut().filter(|_| log.exit.is_none()) {
            last.partial = false;
            let note = LogLine { time: last.time, text: END_NOTE.to_owned().into(), partial: false };
            lines.push(note);
        }
        return Ok(LogSource { lines, more: None });
    }
    if !previous {
        return Err(no_output(target, previous));
    }
    // An instance that a power cut has ended has no saved tail, and must not hide the failure before it.
    let running = status(target)["containerID"].as_str().filter(|_| status(target)["state"]["waiting"].is_null());
    let current: Vec<String> = last.iter().map(Instance::id).chain(running).map(str::to_owned).collect();
    let earlier = from_disk(logs, target, move |store, pod, name| {
        store.read_tail(pod, name, &store.newest_id(pod, name, &current)?, tail)
    })
    .await;
    let earlier = earlier.ok_or_else(|| no_output(target, previous))?;
    let mut lines: Vec<LogLine> = saved_raw_lines(&earlier).iter().map(log_line).collect();
    if let Some(last) = lines.last_mut() {
        last.partial = false;
    }
    lines.push(substitution_note(&earlier));
    Ok(LogSource { lines, more: None })
}

/// Returns the status of the container, or null.
fn status(target: Target<'_>) -> &Value {
    let mut all = STATUS_LISTS.iter().flat_map(|list| target.pod["status"][*list].as_array().into_iter().flatten());
    all.find(|status| status["name"] == target.container).unwrap_or(&Value::Null)
}

/// Returns the `containerID` that the kubelet would select. During a back-off, both requests select the last exit.
fn requested_id(target: Target<'_>, previous: bool) -> Option<&str> {
    let status = status(target);
    match previous || !status["state"]["waiting"].is_null() {
        true => status["lastState"]["terminated"]["containerID"].as_str(),
        false => status["containerID"].as_str(),
    }
}

/// Returns the log of an instance of this run of the agent. Lines that no longer fit in memory come from disk.
async fn from_memory(
    logs: &Logs,
    target: Target<'_>,
    output: Output,
    instance: Instance,
    follow: bool,
    tail: Tail,
) -> LogSource {
    if let State::Running(container) = &instance.state {
        container.wait_for_first_slice(MAX_START_DELAY).await;
    }

    let end = output.instances.borrow().end_of(&instance);
    let mut rest = tail;
    let numbers = instance.first..end.unwrap_or(u64::MAX);
    let lines = last_raw_lines(&output.log, numbers, &mut |line| rest.count(line.time, line.partial));

    let mut older = Vec::new();
    let missing = lines.first().map(|line| line.seq).or(end).map_or(0, |first| first.saturating_sub(instance.first));
    if missing > 0 && !rest.is_empty() {
        let id = instance.id().to_owned();
        let tail = lines.first().map_or(tail, |first| tail.before(first.time, lines.len()));
        let saved = from_disk(logs, target, move |store, pod, name| store.read_tail(pod, name, &id, tail)).await;
        older = saved.map(|saved| lines_before(saved_raw_lines(&saved), lines.first())).unwrap_or_default();

        // As under a kubelet, the log of a running container is rotated without a note.
        if older.is_empty() && end.is_some() {
            older.push(cut_note(missing, lines.first().map_or_else(SystemTime::now, |line| line.time)));
        }
    }
    let next = lines.last().map_or(instance.first, |line| line.seq + 1);
    let more = (follow && end.is_none()).then(|| {
        let (sender, receiver) = mpsc::channel(FOLLOW_BUFFER_LINES);
        husk_util::task::spawn(forward_log(output, instance, next, sender));
        receiver
    });
    LogSource { lines: older.iter().chain(&lines).map(log_line).collect(), more }
}

/// Returns the saved lines that precede the first line in memory, followed by a note if the two do not overlap.
fn lines_before(mut saved: Vec<RawLine>, first: Option<&RawLine>) -> Vec<RawLine> {
    let Some(first) = first else { return saved };
    let same = saved.iter().position(|line| line.time == first.time && line.text == first.text);
    if let Some(end) = same.or_else(|| saved.iter().position(|line| line.time >= first.time)) {
        saved.truncate(end);
    } else if let Some(last) = saved.last_mut() {
        last.partial = false;
        saved.push(RawLine { text: GAP_NOTE.as_bytes().into(), partial: false, ..first.clone() });
    }
    saved
}

async fn from_disk(
    logs: &Logs,
    target: Target<'_>,
    read: impl FnOnce(&LogStore, &PodUid, &str) -> Option<SavedLog> + Send + 'static,
) -> Option<SavedLog> {
    let (store, pod, name) = (logs.store()?.clone(), PodUid::from(target.uid()), target.container.to_owned());
    husk_util::task::spawn_blocking(move || read(&store, &pod, &name)).await.ok()?
}

/// Returns the line that follows the log of an earlier instance than the requested one.
fn substitution_note(log: &SavedLog) -> LogLine {
    let time = log.exit.as_ref().map(|exit| exit.time).or(log.lines.last().map(|line| line.time));
    let time = time.and_then(|time| Timestamp::try_from(time).ok()).unwrap_or_default();
    let end = match &log.exit {
        Some(SavedExit { summary, .. }) => format!("exited at {time:.0} with {summary}"),
        None => "ended with the agent".to_owned(),
    };
    let text = format!("husk: the previous instance has no saved log; this log is of an earlier one, which {end}");
    LogLine { time, text: text.into(), partial: false }
}

/// Forwards an instance's log from line `next` until the instance has ended and all its lines are sent.
async fn forward_log(output: Output, instance: Instance, next: u64, lines: mpsc::Sender<LogLine>) {
    let mut follower = output.log.follow_from(next);
    let mut instances = output.instances.subscribe();
    let mut end = None;
    let mut next_seq = next;
    while end.is_none_or(|end| next_seq < end) {
        // The node may have released the remaining lines.
        let line = if end.is_some_and(|end| output.log.dropped() >= end) {
            None
        } else {
            tokio::select! {
                biased;
                // Poll only until the end is known. Later lines belong to another instance.
                known = wait_for_end(&mut instances, &instance), if end.is_none() => {
                    end = known;
                    continue;
                }
                () = lines.closed() => return,
                line = next_raw_line(&mut follower) => line.filter(|line| end.is_none_or(|end| line.seq < end)),
            }
        };

        let missed = line.as_ref().map(|line| line.seq).or(end).map_or(0, |seq| seq.saturating_sub(next_seq));
        let note = (missed > 0).then(|| cut_note(missed, line.as_ref().map_or_else(SystemTime::now, |line| line.time)));
        for line in note.iter().chain(&line) {
            if lines.send(log_line(line)).await.is_err() {
                return;
            }
        }

        let Some(line) = line else { return };
        next_seq = line.seq + 1;
    }
}

/// Waits for an instance to end and returns the sequence number of the first line after it.
async fn wait_for_end(instances: &mut watch::Receiver<Instances>, instance: &Instance) -> Option<u64> {
    let known = instances.wait_for(|current| current.end_of(instance).is_some()).await;
    known.ok().and_then(|current| current.end_of(instance))
}

fn log_line(line: &RawLine) -> LogLine {
    let time = Timestamp::try_from(line.time).unwrap_or_default();
    LogLine { time, text: line.text.to_vec().into(), partial: line.partial }
}

/// Returns the error for an instance that has a log neither in memory nor on disk.
fn no_output(target: Target<'_>, previous: bool) -> ApiError {
    let (name, pod) = (target.container, target.pod["metadata"]["name"].as_str().unwrap_or_default());
    ApiError::bad_request(match previous {
        true => format!("previous terminated container \"{name}\" in pod \"{pod}\" not found"),
        false => format!(
            "the output of container \"{name}\" in pod \"{pod}\" is not kept: it was not saved before the agent \
             restarted; with `husk.logs.persist: All`, output is saved while a container runs"
        ),
    })
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use husk_engine::Stream;

    use super::*;

    fn line(seq: u64) -> RawLine {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seq / 2);
        RawLine { seq, stream: Stream::Stdout, time, text: seq.to_string().into_bytes().into(), partial: false }
    }

    #[test]
    fn saved_lines_join_those_in_memory() {
        let cases: [(Option<u64>, &[&str]); 5] = [
            (None, &["2", "3", "4"]),
            (Some(0), &[]),
            (Some(3), &["2"]),
            (Some(4), &["2", "3"]),
            (Some(9), &["2", "3", "4", GAP_NOTE]),
        ];
        for (first, expected) in cases {
            let lines = lines_before((2..5).map(line).collect(), first.map(line).as_ref());
            assert_eq!(
                lines.iter().map(|line| String::from_utf8_lossy(&line.text)).collect::<Vec<_>>(),
                expected,
                "{first:?}"
            );
        }
    }
}
