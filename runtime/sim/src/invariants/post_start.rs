//! The invariant of HOOK-01: a container does not start while the postStart hook of an earlier one is outstanding.

use std::time::Duration;

use husk_core::io::{Hook, InstanceRef};
use husk_core::spec::Handler;
use husk_core::{Instant, Node};

use super::actions::is_running;
use super::model::{ContainerModel, HookState, PodModel, Role};
use super::rule;
use crate::broken::Violation;

impl PodModel {
    /// Checks the invariant when the start of `at` begins, which is with its image pull.
    pub(super) fn check_post_start_order(&self, now: Instant, at: &InstanceRef) -> Result<(), Violation> {
        if self.containers.iter().any(|container| container.name == at.container && container.role == Role::Ephemeral) {
            return Ok(());
        }
        for earlier in self.hooked_before(&at.container) {
            rule!(
                !earlier.post_start_outstanding(now),
                now,
                "a container waits for earlier postStart hooks",
                "{at:?} started before the hook of {} ended",
                earlier.name
            );
        }
        Ok(())
    }

    /// Returns whether an earlier container with a postStart hook is starting or stopping, which explains why
    /// `container` is idle.
    pub(super) fn may_wait_for_post_start(&self, container: &ContainerModel, node: &Node) -> bool {
        self.hooked_before(&container.name).any(|earlier| {
            let running = node.status(&self.uid).is_some_and(|status| is_running(status, &earlier.name));
            earlier.pulling.is_some() || earlier.alive.is_some() && (!running || earlier.stopping)
        })
    }

    /// Returns the containers that precede `name` in the spec and have a postStart hook.
    fn hooked_before(&self, name: &str) -> impl Iterator<Item = &ContainerModel> {
        let earlier = self.containers.iter().take_while(move |container| *container.name != *name);
        earlier.filter(|container| container.post_start.is_some())
    }
}

impl ContainerModel {
    fn post_start_outstanding(&self, now: Instant) -> bool {
        if self.alive.is_none() {
            // A retry begins in the same step as the containers that waited for the failed attempt.
            return self.pulling.is_some() && self.ended.is_none();
        }
        let finished = match self.post_start {
            Some(Handler::Sleep(seconds)) => {
                self.started_at.is_some_and(|at| at + Duration::from_secs(seconds.into()) <= now)
            }
            _ => self.hooks[Hook::PostStart as usize] == HookState::Over,
        };
        !finished || self.stopping
    }
}
