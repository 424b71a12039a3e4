//! Collects the findings about pods.

use std::time::Duration;

pub use husk_api::health::{Finding, FindingKind, ObjectName};
use husk_core::Input;
use husk_core::io::{InstanceRef, PodUid, ProbeOutcome};
use husk_core::spec::ProbeKind;
use husk_engine::{Container, Log};
use tokio::sync::watch;

/// Minimum interval at which the reports of one guest are published.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The findings about all pods. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Findings(pub(crate) watch::Sender<Vec<Finding>>);

impl Findings {
    /// Notes the result of a setup or a probe.
    pub(crate) fn observe(&self, input: &Input) {
        match input {
            Input::SandboxReady { pod, .. } => _ = self.replace(pod, "", &|_| true, None),
            Input::SandboxFailed { pod, message, .. } => {
                self.replace(pod, "", &|_| true, Some(FindingKind::SandboxFailed(message.clone())));
            }
            Input::ProbeResult { instance, kind, result, .. } => {
                let failure = FindingKind::ProbeFailed(*kind);
                let is_old = |old: &FindingKind| {
                    *old == failure || (*old == FindingKind::Unprobed && *kind == ProbeKind::Liveness)
                };

                let has_failed = matches!(result, ProbeOutcome::Failure | ProbeOutcome::Unknown);
                self.replace(&instance.pod, &instance.container, &is_old, has_failed.then(|| failure.clone()));
            }
            _ => {}
        }
    }

    /// Replaces the findings about a container's previous instance.
    pub(crate) fn reset(&self, instance: &InstanceRef, first: Option<FindingKind>) {
        self.replace(&instance.pod, &instance.container, &|_| true, first);
    }

    /// Publishes the reports that an instance logs from the line `first` on, and calls `changed` after each new one.
    /// Never returns.
    pub(crate) async fn follow_reports(
        &self,
        instance: &InstanceRef,
        log: &Log,
        first: u64,
        changed: impl Fn(),
    ) -> std::convert::Infallible {
        loop {
            let report = FindingKind::Report(log.next_work_report(first).await);
            let is_report = |old: &FindingKind| matches!(old, FindingKind::Report(_));
            if self.replace(&instance.pod, &instance.container, &is_report, Some(report)) {
                changed();
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    /// Publishes an instance's first attempt to connect to a TLS destination. Never returns.
    pub(crate) async fn follow_tls(&self, instance: &InstanceRef, container: &Container) -> std::convert::Infallible {
        container.tls_attempt().await;
        self.replace(&instance.pod, &instance.container, &|_| false, Some(FindingKind::UsesTls));
        std::future::pending().await
    }

    /// Sets or removes the finding about an instance's variables.
    pub(crate) fn set_variables(&self, instance: &InstanceRef, finding: Option<FindingKind>) {
        let is_old = |old: &FindingKind| matches!(old, FindingKind::OutdatedVariables(_));
        self.replace(&instance.pod, &instance.container, &is_old, finding);
    }

    /// Removes the findings about a pod that is gone.
    pub(crate) fn forget(&self, pod: &PodUid) {
        self.0.send_if_modified(|all| {
            all.retain(|finding| finding.pod != *pod);
            false
        });
    }

    /// Returns whether the findings have changed.
    fn replace(
        &self,
        pod: &PodUid,
        container: &str,
        is_old: &dyn Fn(&FindingKind) -> bool,
        new: Option<FindingKind>,
    ) -> bool {
        let is_old = |it: &Finding| it.pod == *pod && it.container == container && is_old(&it.kind);
        self.0.send_if_modified(|all| {
            if all.iter().filter(|it| is_old(it)).map(|it| &it.kind).eq(&new) {
                return false;
            }

            all.retain(|it| !is_old(it));
            all.extend(new.map(|kind| Finding { pod: pod.clone(), container: container.into(), kind }));
            true
        })
    }
}
