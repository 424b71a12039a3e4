//! Turns the findings about a bundle's objects into a verdict on its release. The caller passes in the time.

use std::collections::BTreeMap;
use std::time::Duration;

use husk_images::Digest;
use husk_images::internal::{Cause, Release, ReleaseState};

/// Time for which a new import has no verdict, so that controllers and trials can react to it.
const REACTION_TIME: Duration = Duration::from_secs(2);
/// Maximum number of causes of one verdict.
const MAX_CAUSES: usize = 10;

/// The state of an object or of one of its pods, which decides the release once it has lasted for a while.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    /// The object, as its manifest names it.
    pub(super) object: String,
    /// The namespace and name of the pod, if the finding is about one.
    pub(super) pod: Option<String>,
    /// The identity of the state. Its time starts again when this changes.
    pub(super) key: String,
    pub(super) state: ReleaseState,
    pub(super) after: Duration,
    /// The time that applies if the state is older than the release, which may be about to end it.
    pub(super) after_import: Duration,
    pub(super) message: String,
}

/// The times at which the present import of a bundle and its findings were first seen.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    import: Option<((Digest, u64), Duration)>,
    /// The time at which the bundle's digest was first seen. Repeating an import does not change it.
    content_since: Duration,
    findings: BTreeMap<(String, String), Duration>,
}

impl Tracker {
    /// Updates the verdict on a release. Returns the time at which the same findings would lead to another one.
    ///
    /// A verdict is replaced only by another verdict, so the restart of a pod or of the node does not withdraw it.
    pub(super) fn update(&mut self, release: &mut Release, findings: &[Finding], now: Duration) -> Option<Duration> {
        let earliest = self.follow_import(release, now) + REACTION_TIME;
        let known = std::mem::take(&mut self.findings);

        let mut causes = Vec::new();
        let mut wake = Some(earliest).filter(|earliest| now < *earliest);
        for finding in findings {
            let key = (finding.object.clone(), finding.key.clone());
            let since = known.get(&key).copied().unwrap_or(now);
            self.findings.insert(key, since);

            let is_inherited = since <= self.content_since;
            let due = if is_inherited { self.content_since + finding.after_import } else { since + finding.after };
            let state = if now < due { ReleaseState::Progressing } else { finding.state };
            wake = wake.into_iter().chain((now < due).then_some(due)).min();
            let Finding { object, pod, message, .. } = finding.clone();
            causes.push(Cause { object, pod, state, message });
        }
        if now < earliest {
            return wake;
        }

        let state = causes.iter().map(|cause| cause.state).max().unwrap_or(ReleaseState::Committed);
        causes.retain(|cause| {
            if state.is_failure() { cause.state.is_failure() } else { cause.state != ReleaseState::Committed }
        });
        causes.dedup_by(|later, first| {
            (&later.object, later.state) == (&first.object, first.state) && first.state != ReleaseState::Reverted
        });
        causes.truncate(MAX_CAUSES);

        // The messages of a crash loop alternate, and each change is written to the disk.
        let has_same_objects = || causes.iter().map(|it| &it.object).eq(release.causes.iter().map(|it| &it.object));
        let is_news = match (release.state, state) {
            (ReleaseState::Progressing, _) => true,
            (_, ReleaseState::Progressing) => false,
            (before, _) => before != state || !has_same_objects(),
        };
        if is_news {
            (release.state, release.causes) = (state, causes);
        }
        wake
    }

    /// Returns the time at which this import was first seen.
    fn follow_import(&mut self, release: &Release, now: Duration) -> Duration {
        let id = (release.digest, release.imported);
        match self.import {
            Some((known, since)) if known == id => return since,
            Some(((digest, _), _)) if digest == release.digest => {}
            _ => self.content_since = now,
        }

        self.import = Some((id, now));
        now
    }
}

#[cfg(test)]
mod tests {
    use ReleaseState::{Committed, Progressing, Reverted, Stuck};

    use super::*;

    fn release(content: &str) -> Release {
        let digest = husk_images::internal::digest(content.as_bytes());
        let name = "edge".into();
        Release {
            name,
            digest,
            version: None,
            imported: 1,
            images: 1,
            has_manifests: true,
            signed_by: None,
            state: Progressing,
            causes: vec![],
        }
    }

    fn finding(key: &str, state: ReleaseState, after: u64) -> Finding {
        let after = Duration::from_secs(after);
        Finding {
            object: format!("Pod {}", &key[..1]),
            pod: None,
            key: key.into(),
            state,
            after,
            after_import: after,
            message: key.into(),
        }
    }

    fn at(
        tracker: &mut Tracker,
        release: &mut Release,
        seconds: u64,
        findings: &[Finding],
    ) -> (ReleaseState, Option<u64>) {
        let wake = tracker.update(release, findings, Duration::from_secs(seconds));
        (release.state, wake.map(|wake| wake.as_secs()))
    }

    #[test]
    fn restart_postpones_the_commit() {
        let mut tracker = Tracker::default();
        let mut release = release("1");
        let first = [finding("a0", Committed, 10), finding("b0", Committed, 10)];
        let restarted = [finding("a0", Committed, 10), finding("b1", Committed, 10)];

        assert_eq!(at(&mut tracker, &mut release, 0, &first), (Progressing, Some(2)));
        assert_eq!(at(&mut tracker, &mut release, 9, &restarted), (Progressing, Some(10)));
        assert_eq!(at(&mut tracker, &mut release, 10, &restarted), (Progressing, Some(19)));
        assert_eq!(at(&mut tracker, &mut release, 19, &restarted), (Committed, None));
    }

    #[test]
    fn verdict_lasts_until_the_next() {
        let mut tracker = Tracker::default();
        let mut release = Release { state: Committed, ..release("1") };
        let blocked = [finding("a", Stuck, 20), finding("b", Progressing, 0)];

        assert_eq!(at(&mut tracker, &mut release, 0, &blocked).0, Committed);
        assert_eq!(at(&mut tracker, &mut release, 19, &blocked), (Committed, Some(20)));
        assert_eq!(at(&mut tracker, &mut release, 20, &blocked), (Stuck, None));
        assert_eq!(Vec::from_iter(release.causes.iter().map(|cause| &cause.object)), ["Pod a"]);

        let repaired = [finding("a0", Committed, 10)];
        assert_eq!(at(&mut tracker, &mut release, 21, &repaired).0, Stuck);
        assert_eq!(at(&mut tracker, &mut release, 31, &repaired).0, Committed);
        assert_eq!(release.causes, []);
    }

    #[test]
    fn earlier_revert_is_not_blamed_on_a_correction_at_once() {
        let mut tracker = Tracker::default();
        let reverted = [Finding { after_import: Duration::from_secs(25), ..finding("a", Reverted, 1) }];
        let mut bad = release("bad");
        at(&mut tracker, &mut bad, 0, &[]);
        at(&mut tracker, &mut bad, 1, &reverted);
        assert_eq!(at(&mut tracker, &mut bad, 2, &reverted).0, Reverted);

        let mut repeated = Release { imported: 2, ..release("bad") };
        at(&mut tracker, &mut repeated, 50, &reverted);
        assert_eq!(at(&mut tracker, &mut repeated, 52, &reverted).0, Reverted);

        let mut corrected = release("corrected");
        at(&mut tracker, &mut corrected, 100, &reverted);
        assert_eq!(at(&mut tracker, &mut corrected, 124, &reverted), (Progressing, Some(125)));
        assert_eq!(at(&mut tracker, &mut corrected, 125, &reverted).0, Reverted);
    }
}
