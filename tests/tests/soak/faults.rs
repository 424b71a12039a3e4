//! Applies the steps of a schedule to a node.

use std::fs::File;
use std::io::{self, Write as _};
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use fastrand::Rng;
use husk_tests::card::{Access, Damage, Region};
use serde_json::json;

use crate::soak::adapter::Adapter;
use crate::soak::api::text;
use crate::soak::disk::forget_files;
use crate::soak::filler;
use crate::soak::init::TICK;
use crate::soak::node::{Claims, Node};
use crate::soak::schedule::{Condition, END, Incident, Schedule, Step};
use crate::soak::workloads::{self, UPLINK};

/// Plays a schedule, and returns when its last fault has ended.
pub(crate) fn play(node: &mut Node, schedule: &Schedule) {
    let start = node.clock.now();
    let mut player = Player { node, active: Vec::new(), due: None, rng: Rng::with_seed(schedule.seed) };

    for (time, step) in &schedule.steps {
        player.wait_until(start + time);
        player.node.note(&format!("{step:?}"));
        match *step {
            Step::Begin(condition) => player.begin(condition),
            Step::End(condition) => player.end(condition),
            Step::Once(incident) => player.inflict(incident),
        }
        player.sustain();
    }

    // The Secret cannot return while the disk is full or has stopped writing.
    let deadline = player.node.clock.now() + END;
    while player.due.is_some() {
        assert!(
            player.node.clock.now() < deadline + player.node.init.reboot_allowance(),
            "the Secret cannot return after the faults: {:?}, {:?}",
            player.node.init.mounted,
            player.restore_secret()
        );
        player.wait_until(player.node.clock.now() + TICK);
    }
}

/// A change of the Secret that the API has not accepted yet.
#[derive(Clone, Copy)]
enum SecretChange {
    Remove,
    Restore,
}

struct Player<'n, 'a> {
    node: &'n mut Node<'a>,
    active: Vec<Condition>,
    due: Option<SecretChange>,
    rng: Rng,
}

impl Player<'_, '_> {
    fn wait_until(&mut self, time: u64) {
        while let Some(left @ 1..) = time.checked_sub(self.node.clock.now()) {
            self.node.clock.sleep(left.min(TICK));
            self.sustain();
        }
    }

    /// Brings the link, the disk and the Secret into the state that the active conditions demand, and supervises the node.
    fn sustain(&mut self) {
        // The disk must be full before the agent starts.
        self.node.mount();

        let mut delay = Duration::ZERO;
        let mut loss = 0;
        for condition in &self.active {
            match *condition {
                Condition::DroppedPackets => loss = 100,
                Condition::SlowLink { delay_millis, loss_percent } => {
                    delay = Duration::from_millis(delay_millis) / self.node.clock.speed;
                    loss = loss_percent.max(loss);
                }
                Condition::FullDisk(space) if self.node.init.is_writable() => {
                    self.check("filling the disk", filler::fill(&self.node.disk, space).map_err(Into::into));
                }
                _ => {}
            }
        }
        self.node.site.link.impair(delay, loss);

        self.node.supervise();
        self.due = self.due.filter(|change| !self.change_secret(*change));
    }

    /// Tries to change the Secret, and returns whether the change will last.
    fn change_secret(&self, change: SecretChange) -> bool {
        // A change in memory lasts only if no power cut follows.
        let is_durable = self.node.cluster.is_some() || self.node.init.is_writable();
        if !(is_durable || self.node.init.is_settled() && self.active.is_empty()) {
            return false;
        }

        match change {
            SecretChange::Remove => self.check("deleting the Secret", self.remove_secret()),
            SecretChange::Restore => self.restore_secret().is_ok(),
        }
    }

    /// Returns whether an action has succeeded. Only a bad card may prevent that.
    fn check(&self, action: &str, result: Result<()>) -> bool {
        result.inspect_err(|error| assert!(self.node.has_bad_card, "{action}: {error:#}")).is_ok()
    }

    fn begin(&mut self, condition: Condition) {
        self.active.push(condition);
        match condition {
            Condition::ClockJump { seconds } => self.node.set_clock_error(seconds),
            Condition::MissingSecret => self.due = Some(SecretChange::Remove),
            Condition::Errors(access, extent) => {
                self.node.has_bad_card = true;
                if access == Access::Read {
                    forget_files(&self.node.world.data);
                }
                self.node.disk.card.begin_errors(access, extent);
            }
            Condition::UnpluggedAdapter => self.node.adapter = None,
            Condition::DroppedPackets | Condition::SlowLink { .. } | Condition::FullDisk(_) => {}
        }
    }

    fn end(&mut self, condition: Condition) {
        self.active.retain(|active| *active != condition);
        match condition {
            Condition::ClockJump { .. } => self.node.set_clock_error(0),
            Condition::MissingSecret => self.due = Some(SecretChange::Restore),
            Condition::Errors(access, _) => self.node.disk.card.end_errors(access),
            Condition::UnpluggedAdapter => self.node.adapter = Some(Adapter::plug_in(self.node.world.path("tty"))),
            Condition::FullDisk(_) => self.node.init.is_freeing = true,
            Condition::DroppedPackets | Condition::SlowLink { .. } => {}
        }
    }

    fn inflict(&mut self, incident: Incident) {
        match incident {
            Incident::AddressChange => self.node.site.change_address(),
            Incident::ExpiredCertificate => {
                self.check("swapping the certificate", self.expire_certificate().map_err(Into::into));
            }
            Incident::Kill => self.node.kill(),
            Incident::PowerCut => self.node.cut_power(),
            Incident::LostBlock(region, damage) => self.lose_block(region, damage),
            Incident::WornBlocks(region, count) => {
                self.node.has_bad_card = true;
                for block in self.node.disk.card.wear_blocks(region, count, &mut self.rng) {
                    self.node.note(&block.to_string());
                }
            }
            Incident::WornCard => {
                self.node.has_bad_card = true;
                self.node.disk.card.medium().wear_out();
            }
        }
    }

    fn lose_block(&mut self, region: Region, damage: Damage) {
        self.node.cut_power();
        let card = &self.node.disk.card;
        if region.is_metadata() {
            card.replay_journal();
        }

        let block = card.used_blocks(region, &mut self.rng).next().expect("a block with content");
        card.medium().damage(block.number, damage);
        self.node.note(&block.to_string());

        self.node.has_bad_card |= region.is_metadata() || damage == Damage::Unreadable;
        if block.holds_claim() {
            self.node.claims = Claims::Damaged;
        }
    }

    /// Creates the Secret. If it exists, a change supersedes any deletion whose outcome is still unknown.
    fn restore_secret(&self) -> Result<()> {
        let api = &self.node.owner;
        api.ensure("secrets", &workloads::secret())?;

        let patch = json!({"metadata": {"labels": {"restored": self.node.clock.now().to_string()}}});
        let (status, body) = api.request("PATCH", &format!("secrets/{UPLINK}"), Some(&patch));
        ensure!(status == 200, "{body}");
        Ok(())
    }

    /// Deletes the Secret and the pod that has it mounted, so that the replacement has to wait.
    fn remove_secret(&self) -> Result<()> {
        let api = &self.node.owner;
        api.delete(&format!("secrets/{UPLINK}"))?;

        let pods = api.list(&format!("pods?labelSelector=app={UPLINK}"))?;
        pods.iter().try_for_each(|pod| api.delete(&format!("pods/{}", text(pod, "/metadata/name"))))
    }

    /// Swaps the node's certificate for an expired one, because the control plane's clock cannot be advanced.
    fn expire_certificate(&self) -> io::Result<()> {
        let cluster = self.node.cluster.expect("a joined node");
        let authority = cluster.plane.authority();
        let now = SystemTime::now();
        let validity = now - Duration::from_secs(86_400)..now;
        let user = authority.issue(&format!("system:node:{}", self.node.local.node), &["system:nodes"], Some(validity));
        let kubeconfig = authority.kubeconfig(&format!("https://{}", cluster.address()), &user);

        // Overwriting in place works on a full disk.
        let mut file = File::options().write(true).open(self.node.world.data.join("cluster/kubeconfig"))?;
        file.write_all(kubeconfig.as_bytes())?;
        file.set_len(kubeconfig.len() as u64).and_then(|()| file.sync_all())
    }
}
