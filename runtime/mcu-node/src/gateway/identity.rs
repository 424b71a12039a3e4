//! Tracks which board is on the line, and its boots. Two annotations of the Node keep both across restarts and backups.

use std::time::Duration;

use anyhow::{Result, bail};
use husk_apiserver::{Involved, NODES};
use husk_core::event::{Event, EventKind};
use husk_mcu_wire::message::{Cause, NodeEvent, Summary};
use husk_mcu_wire::node::Hello;
use husk_util::hex;
use serde_json::Value;
use tokio::time::Instant;

use super::BoardNode;
use super::session::Session;
use crate::messages;

/// The annotation with the ID of the board that the Node's pods belong to.
const BOARD_ID: &str = "husk.dev/board-id";
/// The annotation with the latest boot that has an event, as `ID/NUMBER`.
const LAST_BOOT: &str = "husk.dev/last-boot";
const WRONG_BOARD: &str = "WrongBoard";

/// One observation of a board.
#[derive(Clone, Copy)]
pub(super) struct Sighting {
    /// The ID and the number of the boot, if the board has an identity.
    pub(super) boot: Option<([u8; 16], u32)>,
    booted: u64,
    now: u64,
    seen: Instant,
}

impl Sighting {
    pub(super) fn new(hello: Option<&Hello>, summary: &Summary) -> Self {
        let boot = hello.map(|hello| (hello.id, hello.boot));
        Self { boot, booted: summary.booted, now: summary.now, seen: Instant::now() }
    }

    /// Returns whether this is the same board as before, in the same boot.
    pub(super) fn continues(&self, earlier: &Self) -> bool {
        let uptime = Duration::from_millis(self.now.saturating_sub(self.booted));
        (self.boot, self.booted) == (earlier.boot, earlier.booted)
            && self.now >= earlier.now
            && (self.boot.is_some() || uptime >= self.seen - earlier.seen)
    }
}

impl BoardNode {
    /// Fails if another board than the configured or the remembered one has answered.
    pub(super) async fn verify_identity(&mut self, hello: Option<&Hello>) -> Result<()> {
        let name = &self.name;
        let node = self.objects.get(&NODES.key("", name)).await?.unwrap_or_default();
        let configured = self.id.map(|id| hex(&id));
        let expected = configured.as_deref().or(node["metadata"]["annotations"][BOARD_ID].as_str());
        let found = hello.map_or("none".into(), |hello| hex(&hello.id));

        let Some(expected) = expected.filter(|expected| *expected != found) else {
            self.wrong_board = None;
            return Ok(());
        };
        let mut message = format!("the board has the ID {found}, not {expected}: check its cable, or change `id`");
        if configured.is_none() {
            message += &format!(". Without a cluster, `kubectl annotate node {name} {BOARD_ID}-` also accepts it");
        }

        if self.wrong_board.as_ref() != Some(&found) {
            self.wrong_board = Some(found);
            let text = format!("Another board is on the line of {name}: {message}");
            tracing::warn!("{text}");

            // A cluster receives no events from a board that is not ready, but it does from the gateway.
            let gateway = self.handle.live().gateway.clone();
            for (objects, name) in [(self.objects.clone(), name.clone())].into_iter().chain(gateway) {
                objects.record_occurrence(Involved::Node, &name, EventKind::Warning, WRONG_BOARD, &text).await?;
            }
        }
        bail!(message)
    }
}

impl Session<'_> {
    /// Records the boots since the last known one, and remembers the board.
    pub(super) async fn remember_board(&self) -> Result<()> {
        let Some(hello) = &self.hello else { return Ok(()) };
        let key = NODES.key("", &self.node.name);
        let id = hex(&hello.id);

        let node = self.node.objects.get(&key).await?.unwrap_or_default();
        let last = node["metadata"]["annotations"][LAST_BOOT].as_str().and_then(|text| text.split_once('/'));
        let last = last.filter(|(known, _)| *known == id).and_then(|(_, number)| number.parse().ok());
        let new = last.map_or(1, |last| hello.boot.saturating_sub(last));

        // The board's own events have the cause of its current boot.
        let explained = new.min(self.boots.len().max(1) as u32);
        if explained < new {
            let message = format!("The board was reset: cause not recorded (up to boot {})", hello.boot - explained);
            let event = Event { message, count: new - explained, ..self.boot_event(Cause::Watchdog, 0) };
            self.copy_event(Involved::Node, &event).await?;
        }
        for (age, cause) in (0..new).zip(&self.boots) {
            self.copy_event(Involved::Node, &self.boot_event(*cause, age)).await?;
        }

        let mut annotate = |node: &mut Value| {
            let annotations = &mut node["metadata"]["annotations"];
            let before = annotations.clone();
            annotations[LAST_BOOT] = format!("{id}/{}", hello.boot).into();
            // A board that takes no pods must be flashed again, which changes its ID.
            if self.refusal.is_none() {
                annotations[BOARD_ID] = id.as_str().into();
            }
            *annotations != before
        };
        self.node.objects.modify(&key, &mut annotate).await?;
        Ok(())
    }

    /// Returns the event of the boot that was `age` boots before the current one, whose time it gets.
    pub(super) fn boot_event(&self, cause: Cause, age: u32) -> Event {
        let time = husk_core::Instant::from_millis(self.summary.booted);
        let mut event = messages::node_event(&self.node.name, (time, NodeEvent::Started(cause)), &|_| None);

        // Events with the same message are merged.
        event.message += &match &self.hello {
            Some(hello) => format!(" (boot {})", hello.boot.saturating_sub(age)),
            None => format!(" (at {})", self.node.handle.live().clock.epoch(0).timestamp(time)),
        };
        event
    }
}
