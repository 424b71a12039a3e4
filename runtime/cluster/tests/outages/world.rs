//! The state that the network, the server and the test share during one run.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use fastrand::Rng;
use tokio::time::Instant;

use crate::outages::authority::EPOCH;
use crate::outages::cluster::Cluster;
use crate::outages::schedule::{Change, Fault, Schedule};

pub(crate) struct World {
    pub(crate) schedule: Schedule,
    started: Instant,
    rng: Mutex<Rng>,
    cluster: Mutex<Cluster>,
}

impl World {
    pub(crate) fn new(schedule: Schedule) -> Self {
        let rng = Mutex::new(Rng::with_seed(schedule.seed));
        Self { schedule, started: Instant::now(), rng, cluster: Mutex::default() }
    }

    pub(crate) fn cluster(&self) -> MutexGuard<'_, Cluster> {
        self.cluster.lock().expect("no earlier panic")
    }

    pub(crate) fn rng(&self) -> MutexGuard<'_, Rng> {
        self.rng.lock().expect("no earlier panic")
    }

    /// Returns the seconds since the start of the run.
    pub(crate) fn now(&self) -> u64 {
        self.started.elapsed().as_secs()
    }

    /// Returns the time on the cluster's clock.
    pub(crate) fn date(&self) -> SystemTime {
        *EPOCH + self.started.elapsed()
    }

    pub(crate) async fn sleep_until(&self, second: u64) {
        tokio::time::sleep_until(self.started + Duration::from_secs(second)).await;
    }

    /// Returns the faults that are in effect, each with its end.
    pub(crate) fn faults(&self) -> impl Iterator<Item = (Fault, u64)> {
        let now = self.now();
        let active = self.schedule.faults.iter().filter(move |(during, _)| during.contains(&now));
        active.map(|(during, fault)| (*fault, during.end))
    }

    pub(crate) fn has(&self, fault: Fault) -> bool {
        self.end_of(&[fault]).is_some()
    }

    /// Returns the latest end of those of `faults` that are in effect.
    pub(crate) fn end_of(&self, faults: &[Fault]) -> Option<u64> {
        self.faults().filter(|(fault, _)| faults.contains(fault)).map(|(_, end)| end).max()
    }

    /// Waits until none of `faults` is in effect.
    pub(crate) async fn outlast(&self, faults: &[Fault]) {
        while let Some(end) = self.end_of(faults) {
            self.sleep_until(end).await;
        }
    }

    /// Returns the number of times that a change has happened.
    pub(crate) fn count(&self, wanted: Change) -> usize {
        self.schedule.changes.iter().filter(|(at, change)| *change == wanted && *at <= self.now()).count()
    }

    /// Returns the node's current address.
    pub(crate) fn address(&self) -> IpAddr {
        Ipv4Addr::new(192, 0, 2, 1 + self.count(Change::Address) as u8).into()
    }
}
