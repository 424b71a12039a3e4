//! Merges the logs of a run's containers in the order of writing. A container waits while its lines are not taken.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use husk_engine::{Log, PipeReader, RawLine};
use tokio::sync::Notify;

use super::reporter::{PodRef, Update};

/// The unread lines of all containers.
#[derive(Default)]
pub(super) struct Logs {
    followed: Vec<FollowedLog>,
    /// Notified when any log grows.
    grown: Arc<Notify>,
}

struct FollowedLog {
    pod_ref: PodRef,
    container: Arc<str>,
    reader: PipeReader,
    /// Wall-clock time at the start of the run.
    started: SystemTime,
    /// The oldest line that has not been taken.
    head: Option<RawLine>,
    /// Sequence number of the line that is expected next.
    next: u64,
    /// Whether the log is removed once it has been read.
    is_retired: bool,
}

impl FollowedLog {
    /// Returns the time of the oldest unread line, since the start of the run.
    fn peek(&mut self) -> Option<Duration> {
        if self.head.is_none() {
            self.head = self.reader.read();
        }
        Some(self.head.as_ref()?.time.duration_since(self.started).unwrap_or_default())
    }

    /// Returns the line that [`peek`](Self::peek) has found, or first the number of lines that were dropped before it.
    fn take(&mut self) -> Option<Update> {
        let lost = self.head.as_ref()?.seq.saturating_sub(self.next);
        if lost > 0 {
            self.next += lost;
            return Some(Update::Lost(self.container.clone(), lost));
        }

        self.next += 1;
        Some(Update::Log(self.container.clone(), self.head.take()?))
    }
}

impl Logs {
    /// Follows the log of a container that has not started. `started` is the wall-clock time at the start of the run.
    pub(super) fn follow(&mut self, pod_ref: &PodRef, container: &str, log: &Log, started: SystemTime) {
        self.followed.push(FollowedLog {
            pod_ref: pod_ref.clone(),
            container: container.into(),
            reader: PipeReader::new(log, self.grown.clone()),
            started,
            head: None,
            next: log.written(),
            is_retired: false,
        });
    }

    /// Stops following the current logs of the pod with this index, once they have been read.
    pub(super) fn retire(&mut self, index: usize) {
        for log in &mut self.followed {
            log.is_retired |= log.pod_ref.index == index;
        }
    }

    /// Returns the oldest unread line with its time and its pod, unless it was written after `latest`.
    pub(super) fn take(&mut self, latest: Duration) -> Option<(Duration, PodRef, Update)> {
        self.followed.retain_mut(|log| !log.is_retired || log.peek().is_some());

        let unread = self.followed.iter_mut().filter_map(|log| Some((log.peek()?, log)));
        let (time, log) = unread.min_by_key(|(time, _)| *time).filter(|(time, _)| *time <= latest)?;
        Some((time, log.pod_ref.clone(), log.take()?))
    }

    /// Waits until a log may have grown since the previous call.
    pub(super) async fn grown(&self) {
        self.grown.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use husk_engine::Stream;

    use super::*;

    #[test]
    fn dropped_lines_are_counted() {
        let log = Log::default();
        let mut logs = Logs::default();
        logs.follow(&PodRef { index: 0, name: "default/web".into() }, "app", &log, SystemTime::now());

        // Like the engine's own messages, this write does not wait for the reader.
        log.write(Stream::Stderr, &vec![b'x'; 33 << 20]);
        logs.retire(0);

        let Some((_, _, Update::Lost(_, lost))) = logs.take(Duration::MAX) else { panic!("no loss is reported") };
        let shown = std::iter::from_fn(|| logs.take(Duration::MAX)).count() as u64;
        assert_eq!(shown + lost, log.written());
        assert!(logs.followed.is_empty());
    }
}
