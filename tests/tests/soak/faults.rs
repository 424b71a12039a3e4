//! Applies the steps of a schedule to a node.

use std::fs::File;
use std::io::Write as _;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use fastrand::Rng;

use crate::soak::adapter::Adapter;
use crate::soak::api::text;
use crate::soak::disk::damage_sector;
use crate::soak::node::Node;
use crate::soak::schedule::{Condition, END, Incident, Schedule, Step};
use crate::soak::workloads::{self, UPLINK};

/// Seconds between two refills of a full disk.
const TICK: u64 = 5;

/// Plays a schedule, and returns when its last fault has ended.
pub(crate) fn play(node: &mut Node, schedule: &Schedule) {
    let start = node.clock.now();
    let mut player = Player { node, active: Vec::new(), is_secret_due: false, rng: Rng::with_seed(schedule.seed) };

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

    // The Secret cannot return while the disk is full.
    let deadline = player.node.clock.now() + END;
    while player.is_secret_due {
        assert!(player.node.clock.now() < deadline, "the API still rejects the Secret after the faults");
        player.wait_until(player.node.clock.now() + TICK);
    }
}

struct Player<'n, 'a> {
    node: &'n mut Node<'a>,
    active: Vec<Condition>,
    is_secret_due: bool,
    rng: Rng,
}

impl Player<'_, '_> {
    fn wait_until(&mut self, time: u64) {
        while let Some(left @ 1..) = time.checked_sub(self.node.clock.now()) {
            self.node.clock.sleep(left.min(TICK));
            self.sustain();
        }
    }

    /// Brings the link, the disk and the Secret into the state that the active conditions demand.
    fn sustain(&mut self) {
        let mut delay = Duration::ZERO;
        let mut loss = 0;
        for condition in &self.active {
            match *condition {
                Condition::DroppedPackets => loss = 100,
                Condition::SlowLink { delay_millis, loss_percent } => {
                    delay = Duration::from_millis(delay_millis) / self.node.clock.speed;
                    loss = loss_percent.max(loss);
                }
                Condition::FullDisk(space) => self.node.disk.fill(space),
                _ => {}
            }
        }
        self.node.site.link.impair(delay, loss);

        self.is_secret_due = self.is_secret_due && self.node.owner.ensure("secrets", &workloads::secret()).is_err();
    }

    fn begin(&mut self, condition: Condition) {
        self.active.push(condition);
        match condition {
            Condition::ClockJump { seconds } => self.node.set_clock_error(seconds),
            Condition::MissingSecret => self.remove_secret().expect("deleting works under every fault"),
            Condition::UnpluggedAdapter => self.node.adapter = None,
            Condition::DroppedPackets | Condition::SlowLink { .. } | Condition::FullDisk(_) => {}
        }
    }

    fn end(&mut self, condition: Condition) {
        self.active.retain(|active| *active != condition);
        match condition {
            Condition::ClockJump { .. } => self.node.set_clock_error(0),
            Condition::MissingSecret => self.is_secret_due = true,
            Condition::UnpluggedAdapter => self.node.adapter = Some(Adapter::plug_in(self.node.world.path("tty"))),
            Condition::FullDisk(_) => self.node.disk.free(),
            Condition::DroppedPackets | Condition::SlowLink { .. } => {}
        }
    }

    fn inflict(&mut self, incident: Incident) {
        match incident {
            Incident::AddressChange => self.node.site.change_address(),
            Incident::ExpiredCertificate => self.expire_certificate(),
            Incident::Kill | Incident::PowerCut | Incident::DamagedSector => self.restart(incident),
        }
    }

    fn restart(&mut self, incident: Incident) {
        self.node.kill();

        if incident != Incident::Kill {
            self.node.disk.cut_power();
            self.node.change_boot_id();
        }
        if incident == Incident::DamagedSector {
            self.node.note(&damage_sector(&self.node.world.data, &mut self.rng));
        }

        self.sustain();
        self.node.start();
    }

    /// Deletes the Secret and the pod that has it mounted, so that the replacement has to wait.
    fn remove_secret(&self) -> Result<()> {
        let api = &self.node.owner;
        api.delete(&format!("secrets/{UPLINK}"))?;

        let pods = api.list(&format!("pods?labelSelector=app={UPLINK}"))?;
        pods.iter().try_for_each(|pod| api.delete(&format!("pods/{}", text(pod, "/metadata/name"))))
    }

    /// Swaps the node's certificate for an expired one, because the control plane's clock cannot be advanced.
    fn expire_certificate(&self) {
        let cluster = self.node.cluster.expect("a joined node");
        let authority = cluster.plane.authority();
        let now = SystemTime::now();
        let validity = now - Duration::from_secs(86_400)..now;
        let user = authority.issue(&format!("system:node:{}", self.node.local.node), &["system:nodes"], Some(validity));
        let kubeconfig = authority.kubeconfig(&format!("https://{}", cluster.address()), &user);

        // Overwriting in place works on a full disk.
        let mut file =
            File::options().write(true).open(self.node.world.data.join("cluster/kubeconfig")).expect("a file");
        file.write_all(kubeconfig.as_bytes()).expect("written");
        file.set_len(kubeconfig.len() as u64).and_then(|()| file.sync_all()).expect("flushed");
    }
}
