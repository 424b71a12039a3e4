//! The CPU and memory usage of a board and its pods.

use std::time::Duration;

use anyhow::Result;
use husk_apiserver::{NodeUsage, PodUsage, Shared, Usage};
use husk_mcu_wire::node::v3;
use jiff::Timestamp;

use super::Handle;
use super::session::Session;
use crate::messages::{containers, meta};

/// Minimum interval between two samples.
const MIN_WINDOW: Duration = Duration::from_secs(2);

impl Handle {
    /// Returns the previous and the latest sample of the usage, with the objects of the pods on the board.
    pub fn samples(&self) -> Option<(NodeUsage, NodeUsage, Vec<Shared>)> {
        let live = self.live();
        Some((live.previous_usage.clone()?, live.usage.clone()?, live.pods.values().cloned().collect()))
    }
}

impl Session<'_> {
    /// Takes a sample if one is due.
    pub(super) async fn measure(&self) -> Result<()> {
        let time = Timestamp::now();
        let latest = self.node.handle.live().usage.as_ref().map(|usage| usage.time);
        if latest.is_some_and(|latest| time.duration_since(latest).unsigned_abs() < MIN_WINDOW) {
            return Ok(());
        }

        let response = if self.hello.is_some() { self.line.ask_v3(v3::Request::Usage).await? } else { None };
        let running = match &response {
            Some(v3::Response::Usage(running)) => &running[..],
            _ => self.summary.bundle.as_ref().map_or(&[][..], |bundle| &bundle.usage),
        };
        let of_pod = |(number, pod): (&u8, &Shared)| {
            let named = running.iter().filter(|usage| usage.pod == *number).filter_map(|usage| {
                let name = containers(pod).nth(usage.container.into())?.to_owned();
                Some((name, Usage { cpu: Duration::from_micros(usage.cpu), memory: usage.memory.into() }))
            });
            let containers: Vec<_> = named.collect();
            let cpu = containers.iter().map(|(_, usage)| usage.cpu).sum();
            let total = Usage { cpu, memory: containers.iter().map(|(_, usage)| usage.memory).sum() };
            PodUsage { uid: meta(pod, "uid").to_owned(), total, containers }
        };

        let mut live = self.node.handle.live();
        let pods: Vec<_> = live.pods.iter().map(of_pod).collect();
        let awake = self.summary.now.saturating_sub(self.summary.booted).saturating_sub(self.summary.slept);
        let memory = match &self.hello {
            Some(hello) => (self.board.pool as u64).saturating_sub(hello.free_memory.into()),
            None => pods.iter().map(|pod| pod.total.memory).sum(),
        };

        let machine = Some(Usage { cpu: Duration::from_millis(awake), memory });
        live.previous_usage = live.usage.replace(NodeUsage { time, machine, pods });
        Ok(())
    }
}
