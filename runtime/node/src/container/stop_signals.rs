//! The effective stop signals of containers, for `stopSignal` in their statuses.
//!
//! They are published beside the status updates, whose released types have no field for them.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use husk_core::io::{InstanceRef, PodUid};
use husk_util::internal::SmallMap;
use k8s_openapi::api::core::v1::PodStatus;

/// The stop signals of one pod's containers that have started, by container name.
#[derive(Clone, Debug, Default)]
pub struct PodStopSignals(pub BTreeMap<String, String>);

impl PodStopSignals {
    /// Fills in `stopSignal` for each container that has an instance.
    pub fn complete(&self, status: &mut PodStatus) {
        for container in crate::updates::view::container_statuses(status).filter(|status| status.container_id.is_some())
        {
            container.stop_signal = self.0.get(&container.name).cloned();
        }
    }
}

/// The stop signals of all pods. Clones share the table.
#[derive(Clone, Debug, Default)]
pub(crate) struct StopSignals(Arc<Mutex<HashMap<PodUid, SmallMap<String, String>>>>);

impl StopSignals {
    /// Records the signal of a new instance: the container's own, or else its image's, or else SIGTERM.
    pub(crate) fn record(&self, instance: &InstanceRef, own: Option<&str>, of_image: Option<&str>) {
        let of_image = of_image.and_then(husk_core::signal::number).and_then(name);
        let signal = own.map(String::from).or(of_image).unwrap_or_else(|| "SIGTERM".into());
        self.pods().entry(instance.pod.clone()).or_default().insert(instance.container.to_string(), signal);
    }

    pub(crate) fn of_pod(&self, pod: &PodUid) -> PodStopSignals {
        let mut signals = PodStopSignals::default();
        signals.0.extend(self.pods().get(pod).cloned().unwrap_or_default());
        signals
    }

    pub(crate) fn forget(&self, pod: &PodUid) {
        self.pods().remove(pod);
    }

    fn pods(&self) -> MutexGuard<'_, HashMap<PodUid, SmallMap<String, String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the API's name of a signal, which an image may specify as a number.
fn name(number: i32) -> Option<String> {
    Some(match number {
        34 => "SIGRTMIN".into(),
        35..=49 => format!("SIGRTMIN+{}", number - 34),
        50..=63 => format!("SIGRTMAX-{}", 64 - number),
        64 => "SIGRTMAX".into(),
        _ => format!("SIG{}", STANDARD.split(' ').nth(usize::try_from(number - 1).ok()?)?),
    })
}

/// The signals 1 to 31.
const STANDARD: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP \
    TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_agree_with_the_core() {
        for number in (1..=31).chain(34..=64) {
            assert_eq!(name(number).as_deref().and_then(husk_core::signal::number), Some(number));
        }
    }
}
