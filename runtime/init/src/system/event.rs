//! The events that init's threads send to the supervisor.

use std::time::Duration;

use super::power::Power;

/// An event that the supervisor handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A child process exited.
    ChildExited,
    /// The agent reported that it is ready.
    Ready,
    /// The agent sent a watchdog heartbeat.
    Heartbeat,
    /// The agent requested this much time to shut down.
    ExtendTimeout(Duration),
    /// The agent must be restarted, because the host name has changed.
    Restart,
    /// A power-off or reboot was requested, for the given reason.
    Shutdown(Power, &'static str),
}
