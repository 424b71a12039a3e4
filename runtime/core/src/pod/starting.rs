//! Starting a container: back-off, image, start (RESTART-02, RESTART-04, STATE-02).

use alloc::format;
use alloc::string::String;

use super::slot::{Hold, Pulling, SlotState};
use super::{Pod, SandboxState, SyncContext};
use crate::backoff::{self, BackoffConfig, GoDuration};
use crate::event::EventKind;
use crate::ids::InstanceRef;
use crate::messages::Action;
use crate::reasons;
use crate::spec::{ContainerSpec, PullPolicy};
use crate::status::CowStr;
use crate::time::{Duration, Instant};

/// Delay before retrying a container whose configuration or creation failed: upstream's pod back-off.
pub(super) const CREATE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// How long a failed pull is reported as `ErrImagePull` before it becomes `ImagePullBackOff`: upstream's sync period.
const PULL_ERROR_DURATION: Duration = Duration::from_secs(1);

/// Maximum delay between pulls of an image that cannot run on this node. Downloaded layers are kept for longer, so they
/// are not fetched again.
const MAX_REFUSED_DELAY: Duration = Duration::from_secs(12 * 3600);

impl Pod {
    /// Starts a container, unless it has a pending action or an instance or is waiting for a retry.
    pub(super) fn try_start(&mut self, index: usize, context: &mut SyncContext<'_>) {
        let slot = &mut self.slots[index];
        if !matches!(slot.state, SlotState::Idle) {
            return;
        }
        if slot.hold.as_ref().and_then(|hold| hold.retry_at).is_some_and(|at| at > context.now) {
            return;
        }
        if self.apply_crash_loop_backoff(index, context) {
            return;
        }
        let slot = &mut self.slots[index];
        let attempt = slot.take_attempt();
        slot.state = SlotState::Pulling { attempt, since: context.now };
        let instance = self.instance_ref(index, attempt);
        if self.container(index).image_pull_policy == PullPolicy::Always {
            self.record_pulling_event(index, context);
        }
        context.emit(Action::PullImage { instance });
    }

    fn record_pulling_event(&mut self, index: usize, context: &mut SyncContext<'_>) {
        let message = format!("Pulling image \"{}\"", self.container(index).image);
        self.event(context, Some(index), EventKind::Normal, "Pulling", message);
    }

    /// Applies the crash-loop back-off. Returns true if the container must wait.
    fn apply_crash_loop_backoff(&mut self, index: usize, context: &mut SyncContext<'_>) -> bool {
        let slot = &mut self.slots[index];
        let Some(finished_at) = slot.last_exit else { return false };
        let Some(release_at) = slot.backoff.release_at(finished_at).filter(|release| *release > context.now) else {
            // The container may restart, so advance the delay.
            slot.backoff.next(finished_at, context.now, &context.config.crash_loop);
            slot.last_exit = None;
            return false;
        };
        let delay = release_at.saturating_since(finished_at);
        let message = backoff::message(delay, &slot.name, &self.meta.name, &self.meta.namespace, &self.meta.uid);
        let reason = CowStr::Borrowed(reasons::CRASH_LOOP_BACK_OFF);
        slot.hold = Some(Hold { reason, message, retry_at: Some(release_at), then: None });
        let name = slot.name.clone();
        let message = format!("Back-off restarting failed container {name} in pod {}", self.full_name());
        self.event(context, Some(index), EventKind::Warning, "BackOff", message);
        true
    }

    /// Handles the start of a download. The `Pulling` event is recorded here unless the policy is Always, which already
    /// recorded it.
    pub(crate) fn image_pulling(&mut self, instance: &InstanceRef, context: &mut SyncContext<'_>) {
        let Some(index) = self.slot_named(&instance.container) else { return };
        let slot = &mut self.slots[index];
        match slot.state {
            SlotState::Pulling { attempt, since } if attempt == instance.attempt => {
                slot.state = SlotState::Fetching { attempt, since, fetched_since: context.now };
            }
            _ => return,
        }
        if self.container(index).image_pull_policy != PullPolicy::Always {
            self.record_pulling_event(index, context);
        }
    }

    pub(crate) fn image_ready(
        &mut self,
        instance: &InstanceRef,
        image_id: String,
        pulled: Option<u64>,
        context: &mut SyncContext<'_>,
    ) {
        let Some(index) = self.slot_named(&instance.container) else { return };
        let Some(Pulling { attempt, since, fetched_since }) = self.slots[index].pulling() else { return };
        if attempt != instance.attempt {
            return;
        }
        let policy = self.container(index).image_pull_policy;
        if policy == PullPolicy::IfNotPresent && pulled.is_some() && fetched_since.is_none() {
            // The driver did not report the download earlier, so record the `Pulling` event now.
            self.record_pulling_event(index, context);
        }
        let ContainerSpec { image, hash, .. } = self.container(index);
        let hash = *hash;
        let [took, waiting] =
            [fetched_since.unwrap_or(since), since].map(|since| GoDuration(context.now.saturating_since(since)));
        let fetched = format!("Successfully pulled image \"{image}\" in {took} ({waiting} including waiting)");
        let message = match pulled {
            None => format!("Container image \"{image}\" already present on machine and can be accessed by the pod"),
            Some(0) => fetched,
            Some(bytes) => format!("{fetched}. Image size: {bytes} bytes."),
        };
        self.event(context, Some(index), EventKind::Normal, "Pulled", message);
        let slot = &mut self.slots[index];
        slot.image_backoff.reset();
        slot.hold = None;
        slot.state = SlotState::Starting { attempt, image_id, hash, unwanted: None };
        self.actuate_at_start(index);
        context.emit(Action::Start { instance: instance.clone() });
    }

    pub(crate) fn image_failed(
        &mut self,
        instance: &InstanceRef,
        reason: CowStr,
        message: String,
        context: &mut SyncContext<'_>,
    ) {
        let Some(index) = self.slot_named(&instance.container) else { return };
        let Some(Pulling { attempt, fetched_since, .. }) = self.slots[index].pulling() else { return };
        if attempt != instance.attempt {
            return;
        }
        let is_refused = reason == reasons::IMAGE_REFUSED;
        let reason = if is_refused { CowStr::Borrowed(reasons::ERR_IMAGE_PULL) } else { reason };
        let image = self.container(index).image.clone();
        let is_recorded =
            fetched_since.is_some() || self.container(index).image_pull_policy != PullPolicy::IfNotPresent;
        if reason == reasons::ERR_IMAGE_PULL && !is_recorded {
            self.record_pulling_event(index, context);
        }
        // As upstream, a pull error is shown verbatim, and other failures show the event message.
        let (event, text, message) = match &*reason {
            reasons::ERR_IMAGE_NEVER_PULL => {
                let text = format!("Container image \"{image}\" is not present with pull policy of Never");
                ("ErrImageNeverPull", text.clone(), text)
            }
            reasons::INVALID_IMAGE_NAME => {
                let text = format!("Failed to apply default image tag \"{image}\": {message}");
                ("InspectFailed", text.clone(), text)
            }
            reasons::IMAGE_INSPECT_ERROR => {
                let text = format!("Failed to inspect image \"{image}\": {message}");
                ("InspectFailed", text.clone(), text)
            }
            _ => ("Failed", format!("Failed to pull image \"{image}\": {message}"), message),
        };
        self.event(context, Some(index), EventKind::Warning, event, text);
        self.event(context, Some(index), EventKind::Warning, "Failed", format!("Error: {reason}"));
        let slot = &mut self.slots[index];
        slot.state = SlotState::Idle;
        if is_refused {
            // The earliest time keeps a long delay from resetting the back-off.
            let config = BackoffConfig { max: MAX_REFUSED_DELAY, ..context.config.image_pull };
            slot.image_backoff.next(Instant::ZERO, context.now, &config);
        } else {
            slot.image_backoff.next(context.now, context.now, &context.config.image_pull);
        }
        let delay = slot.image_backoff.delay().unwrap_or_default();
        // Permanent errors keep their reason. A failed pull turns into a back-off.
        let then = (reason == reasons::ERR_IMAGE_PULL).then(|| {
            let message = format!("Back-off pulling image \"{image}\": {reason}: {message}");
            (context.now + PULL_ERROR_DURATION, CowStr::Borrowed(reasons::IMAGE_PULL_BACK_OFF), message)
        });
        slot.hold = Some(Hold { reason, message, retry_at: Some(context.now + delay), then });
    }

    /// Schedules a retry for a container that could not be created or started.
    pub(super) fn schedule_retry(&mut self, index: usize, reason: CowStr, message: String, context: &SyncContext<'_>) {
        let retry_at = Some(context.now + CREATE_RETRY_DELAY);
        self.slots[index].hold = Some(Hold { reason, message, retry_at, then: None });
    }

    /// Returns the time at which the failed creation of a container or, without one, of the sandbox is repeated.
    pub(crate) fn retry_mut(&mut self, container: Option<&str>) -> Option<&mut Instant> {
        match (container, &mut self.sandbox) {
            (None, SandboxState::None { retry_at }) => retry_at.as_mut(),
            (None, _) => None,
            (Some(name), _) => {
                let hold = self.slots.iter_mut().find(|slot| *slot.name == *name).and_then(|slot| slot.hold.as_mut());
                let causes = [reasons::CREATE_CONTAINER_CONFIG_ERROR, reasons::CREATE_CONTAINER_ERROR];
                hold.filter(|hold| causes.contains(&&*hold.reason)).and_then(|hold| hold.retry_at.as_mut())
            }
        }
    }

    /// Changes `ErrImagePull` to `ImagePullBackOff` once its time has passed.
    pub(super) fn advance_hold(&mut self, index: usize, context: &mut SyncContext<'_>) {
        let Some(hold) = &mut self.slots[index].hold else { return };
        if hold.then.as_ref().is_none_or(|(at, ..)| *at > context.now) {
            return;
        }
        let Some((_, reason, message)) = hold.then.take() else { return };
        let error = format!("Error: {reason}");
        (hold.reason, hold.message) = (reason, message);
        let message = format!("Back-off pulling image \"{}\"", self.container(index).image);
        self.event(context, Some(index), EventKind::Normal, "BackOff", message);
        self.event(context, Some(index), EventKind::Warning, "Failed", error);
    }

    /// Returns `name_namespace(uid)`, as used in upstream's messages.
    fn full_name(&self) -> String {
        format!("{}_{}({})", self.meta.name, self.meta.namespace, self.uid)
    }
}
