//! Periodic samples of the resource usage of pods and of the machine (RES-13).
//!
//! As with cAdvisor and metrics-server, clients see the latest sample, and CPU usage is the average between two
//! samples.

use std::collections::HashMap;
use std::fs;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use husk_core::Instant;
use husk_core::cpu::Usage;
use husk_core::io::PodUid;
use husk_engine::MemoryUse;
use k8s_openapi::api::core::v1::Pod;

use super::usage_history::UsageHistory;
use crate::host::machine;
use crate::pod_object::PodObject;

/// The sampling interval, the same as cAdvisor's.
pub const PERIOD: Duration = Duration::from_secs(10);
/// Number of samples in one point of a pod's history. An hour of them takes less than 1 KiB.
const SAMPLES_PER_POD_POINT: u8 = 6;

/// Holds the latest usage sample and the history of the last hour. Clones share the same state.
#[derive(Clone, Debug)]
pub struct UsageSampler {
    /// Node time at which the agent started. The node's clock may have started in an earlier run.
    started: Instant,
    last: Arc<Mutex<Latest>>,
    histories: Arc<Mutex<UsageHistories>>,
}

#[derive(Debug, Default)]
struct Latest {
    sample: Option<Arc<UsageSample>>,
    /// The objects that the sample still lacks. Each takes kilobytes there, and most samples are never read.
    objects: Vec<(PodUid, PodObject)>,
}

#[derive(Debug)]
struct UsageHistories {
    machine: UsageHistory,
    /// The histories of the pods in the latest sample.
    pods: HashMap<PodUid, UsageHistory>,
}

/// One sample of all resource usage.
#[derive(Debug)]
pub struct UsageSample {
    /// Node time of the sample.
    at: Instant,
    /// Wall-clock time of the sample.
    pub time: SystemTime,
    /// Time since the previous sample or, for the first one, since the agent started.
    pub window: Duration,
    /// Number of samples so far, including this one.
    pub number: u64,
    /// The machine's usage, or `None` if the kernel does not report it.
    pub machine: Option<MachineUsage>,
    /// The usage of each pod that has a sandbox.
    pub pods: HashMap<PodUid, PodResourceUsage>,
}

/// The resource usage of the whole machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct MachineUsage {
    /// CPU time since boot.
    pub cpu: Duration,
    /// Bytes of memory that are not available.
    pub memory: u64,
    /// Average number of busy CPUs between the last two samples.
    pub cores: f64,
}

/// The resource usage of a pod.
#[derive(Clone, Debug)]
pub struct PodResourceUsage {
    /// The pod object.
    pub pod: Arc<Pod>,
    /// CPU usage of all its containers, including those that have exited.
    pub cpu: Usage,
    /// The usage of its running containers.
    pub containers: Vec<ContainerUsage>,
}

/// The resource usage of a running container.
#[derive(Clone, Debug)]
pub struct ContainerUsage {
    /// Name of the container.
    pub name: String,
    /// CPU usage since the container started.
    pub cpu: Usage,
    /// Memory usage.
    pub memory: MemoryUse,
    /// Fuel consumed since the container started. One unit is about one Wasm instruction.
    pub(crate) fuel: u64,
    /// Average number of CPUs used between the last two samples.
    pub cores: f64,
}

impl UsageSampler {
    /// Creates an empty sampler for an agent that starts at the given time.
    pub(crate) fn new(started: Instant) -> Self {
        let histories = UsageHistories { machine: UsageHistory::new(1), pods: HashMap::new() };
        Self { started, last: Arc::default(), histories: Arc::new(Mutex::new(histories)) }
    }

    /// Returns the machine's usage over the last hour.
    pub fn machine_history(&self) -> UsageHistory {
        self.histories().machine.clone()
    }

    /// Returns a pod's usage over the last hour, or `None` if the pod is not in the latest sample.
    pub fn pod_history(&self, pod: &PodUid) -> Option<UsageHistory> {
        self.histories().pods.get(pod).cloned()
    }

    fn histories(&self) -> MutexGuard<'_, UsageHistories> {
        self.histories.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the latest sample, or `None` before the first.
    pub fn last(&self) -> Option<Arc<UsageSample>> {
        let mut latest = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        for (uid, object) in std::mem::take(&mut latest.objects) {
            // This is the sample's first reader, so it is not shared yet.
            let sample = latest.sample.as_mut().and_then(Arc::get_mut);
            if let Some(usage) = sample.and_then(|sample| sample.pods.get_mut(&uid)) {
                usage.pod = object.to_pod();
            }
        }
        latest.sample.clone()
    }

    /// Stores a new sample and computes the CPU rates since the previous one.
    pub fn record(&self, at: Instant, pods: HashMap<PodUid, PodResourceUsage>) {
        self.record_deferred(at, pods, Vec::new());
    }

    /// Like [`record`](Self::record). `objects` replace the Pods in the sample when it is first read.
    pub(crate) fn record_deferred(
        &self,
        at: Instant,
        mut pods: HashMap<PodUid, PodResourceUsage>,
        objects: Vec<(PodUid, PodObject)>,
    ) {
        let mut latest = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let before = latest.sample.take();
        let window = at.saturating_since(before.as_ref().map_or(self.started, |before| before.at));
        let cores = |now: Duration, before: Duration| {
            if window.is_zero() { 0.0 } else { now.saturating_sub(before).as_secs_f64() / window.as_secs_f64() }
        };
        let mut histories = self.histories();
        histories.pods.retain(|uid, _| pods.contains_key(uid));
        for (uid, pod) in &mut pods {
            let previous = before.as_ref().and_then(|before| before.pods.get(uid));
            let busy = cores(pod.cpu.cpu, previous.map_or(Duration::ZERO, |previous| previous.cpu.cpu));
            let history = histories.pods.entry(uid.clone()).or_insert_with(|| UsageHistory::new(SAMPLES_PER_POD_POINT));
            history.add(at.since_epoch(), busy, pod.memory());
            for container in &mut pod.containers {
                let previous =
                    previous.and_then(|pod| pod.containers.iter().find(|previous| previous.name == container.name));
                // A lower total means that the container was restarted.
                let before = previous.map(|previous| previous.cpu.cpu).filter(|before| *before <= container.cpu.cpu);
                container.cores = cores(container.cpu.cpu, before.unwrap_or_default());
            }
        }
        let machine = MachineUsage::now().map(|machine| {
            let before = before.as_ref().and_then(|before| before.machine);
            // The first sample has no baseline.
            MachineUsage { cores: before.map_or(0.0, |before| cores(machine.cpu, before.cpu)), ..machine }
        });
        if let Some(machine) = machine.filter(|_| before.is_some()) {
            histories.machine.add(at.since_epoch(), machine.cores, machine.memory);
        }
        drop(histories);
        let number = before.map_or(0, |before| before.number) + 1;
        let sample = UsageSample { at, time: SystemTime::now(), window, number, machine, pods };
        *latest = Latest { sample: Some(Arc::new(sample)), objects };
    }
}

impl PodResourceUsage {
    /// Returns the total memory usage of the pod's containers, in bytes.
    pub fn memory(&self) -> u64 {
        self.containers.iter().map(|container| container.memory.used).sum()
    }
}

impl MachineUsage {
    fn now() -> Option<Self> {
        let cpu = busy(&fs::read_to_string("/proc/stat").ok()?)?;
        let memory = machine::memory()?;
        Some(Self { cpu, memory: memory.capacity.saturating_sub(memory.available), cores: 0.0 })
    }
}

/// Parses the non-idle CPU time from `/proc/stat`.
fn busy(stat: &str) -> Option<Duration> {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let ticks: Vec<u64> = line.split_ascii_whitespace().map_while(|ticks| ticks.parse().ok()).collect();
    // The fields are user, nice, system, idle, iowait, irq, softirq and steal. Guest time is included in user.
    let busy: u64 = [0, 1, 2, 5, 6, 7].iter().filter_map(|field| ticks.get(*field)).sum();
    Some(Duration::from_secs_f64(busy as f64 / rustix::param::clock_ticks_per_second() as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(cpu: u64) -> HashMap<PodUid, PodResourceUsage> {
        let usage = Usage { cpu: Duration::from_millis(cpu), ..Usage::default() };
        let container =
            ContainerUsage { name: "app".into(), cpu: usage, memory: MemoryUse::default(), fuel: 0, cores: 0.0 };
        let pod = PodResourceUsage { pod: Arc::default(), cpu: usage, containers: vec![container] };
        [(PodUid::from("uid"), pod)].into()
    }

    fn cores(sampler: &UsageSampler) -> f64 {
        sampler.last().expect("measured").pods[&PodUid::from("uid")].containers[0].cores
    }

    // spec: RES-13
    #[test]
    fn cpu_rate_is_averaged_between_samples() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let sampler = UsageSampler::new(at(5));
        sampler.record(at(10), pod(500));
        assert_eq!(cores(&sampler), 0.1, "since the agent started");
        sampler.record(at(10), HashMap::new());
        sampler.record(at(20), pod(2500));
        assert_eq!(cores(&sampler), 0.25);
        sampler.record(at(25), pod(7500));
        assert_eq!(cores(&sampler), 1.0);
        // The container was restarted in the meantime.
        sampler.record(at(35), pod(5000));
        assert_eq!(cores(&sampler), 0.5);
        sampler.record(at(35), pod(5000));
        assert_eq!(cores(&sampler), 0.0, "zero-length window");
    }

    #[test]
    fn history_ends_with_its_pod() {
        let (sampler, uid) = (UsageSampler::new(Instant::ZERO), PodUid::from("uid"));
        sampler.record(Instant::from_secs(10), pod(2500));
        sampler.record(Instant::from_secs(20), pod(10_000));
        let history = sampler.pod_history(&uid).expect("a history");
        assert_eq!(history.points().map(|point| (point.second, point.cores)).collect::<Vec<_>>(), [(20, 0.5)]);
        sampler.record(Instant::from_secs(30), HashMap::new());
        assert!(sampler.pod_history(&uid).is_none());
        assert_eq!(sampler.machine_history().points().count(), 2, "the first sample has no CPU rate");
    }

    #[test]
    fn parses_proc_stat() {
        let stat = "cpu  100 20 30 4000 500 6 7 8 90 0\ncpu0 1 1 1 1\n";
        let ticks = rustix::param::clock_ticks_per_second();
        assert_eq!(busy(stat), Some(Duration::from_secs_f64(171.0 / ticks as f64)));
        assert!(MachineUsage::now().is_some_and(|machine| machine.memory > 0));
    }
}
