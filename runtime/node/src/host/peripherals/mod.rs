//! The node's peripherals: which exist, which are available, and which container may use them (RES-14).
//!
//! The node's configuration names a peripheral, and a container claims it in `resources.limits`. The core accounts for
//! peripherals as it does for CPUs, so that no two pods get the same one. The engine opens them and returns them to
//! their safe state when the container exits. This module periodically checks that they are present, because a missing
//! one cannot be allocated unless a pod has declared it optional.

pub(crate) mod can;
pub mod config;
pub(crate) mod line;
pub(crate) mod linux;
pub(crate) mod pin;
mod settings;
mod simulator;
mod spi_buffer;
mod usb;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use husk_core::quantity::{Notation, Quantity};
use husk_core::spec::ResourceList;
use husk_engine::{Peripheral, PeripheralKind};
use husk_util::{SmallMap, idle};
use k8s_openapi::api::core::v1::{Container, Pod};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

pub use self::linux::peripheral;
pub use crate::serial::serial_port;

/// Interval between availability checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between the checks of an unavailable peripheral, for which a pod may be waiting.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time after which a peripheral that has not opened is considered unresponsive.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The environment variable with the baud rates of a container's serial ports, such as `rs485=9600,modem=115200`.
const SERIAL_VARIABLE: &str = "HUSK_SERIAL";

/// The annotation of a pod whose containers also start while their peripherals are unavailable.
const OPTIONAL_ANNOTATION: &str = "husk.dev/optional-peripherals";

/// Returns the value of a pod's [`OPTIONAL_ANNOTATION`].
pub(crate) fn are_optional(pod: &Pod) -> Result<bool, String> {
    let value = pod.metadata.annotations.as_ref().and_then(|annotations| annotations.get(OPTIONAL_ANNOTATION));
    let Some(value) = value else { return Ok(false) };

    value.parse().map_err(|_| format!("{OPTIONAL_ANNOTATION} cannot be {value:?}; use \"true\" or \"false\""))
}

/// Lists the serial ports among `claimed` in a container's environment, unless the pod sets the variable itself.
pub(crate) fn add_serial_variable(env: &mut Vec<(String, String)>, claimed: &[Peripheral]) {
    let ports = claimed.iter().filter_map(|port| Some(format!("{}={}", port.label(), port.baud_rate()?)));
    let value = ports.collect::<Vec<_>>().join(",");

    if !value.is_empty() && env.iter().all(|(name, _)| name != SERIAL_VARIABLE) {
        env.push((SERIAL_VARIABLE.to_owned(), value));
    }
}

/// A check in progress. It yields the reason if the peripheral is unavailable.
type PendingCheck = oneshot::Receiver<Result<(), String>>;

/// The peripherals of a node. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Peripherals(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    all: SmallMap<String, Peripheral>,
    /// The unavailable peripherals, each with the reason.
    unusable: watch::Sender<BTreeMap<String, String>>,
    /// The peripherals that a pod has declared optional.
    optional: Mutex<Vec<String>>,
    /// Checks that have not completed.
    checks: Mutex<SmallMap<String, PendingCheck>>,
}

impl Default for Peripherals {
    fn default() -> Self {
        Self::new([])
    }
}

impl Peripherals {
    /// Creates the set. All peripherals count as available until they are first checked.
    pub fn new(devices: impl IntoIterator<Item = Peripheral>) -> Self {
        let all = devices.into_iter().map(|device| (device.name().to_owned(), device)).collect();
        let unusable = watch::Sender::new(BTreeMap::new());
        Self(Arc::new(Inner { all, unusable, optional: Mutex::default(), checks: Mutex::default() }))
    }

    /// Returns a new set that also has the `others`. They replace peripherals of the same name.
    #[must_use]
    pub fn with(&self, others: &[Peripheral]) -> Self {
        Self::new(self.0.all.values().chain(others).cloned())
    }

    /// Checks which peripherals are available and puts unclaimed ones in their safe state. Does not wait for one that
    /// hangs.
    pub async fn check(&self) {
        self.check_only(self.0.all.values().collect()).await;
    }

    /// Checks some peripherals. All others count as available.
    async fn check_only(&self, devices: Vec<&Peripheral>) {
        let checks: Vec<_> = devices.into_iter().map(|device| (device.name(), self.start_check(device))).collect();
        let deadline = Instant::now() + CHECK_TIMEOUT;
        let mut unusable = BTreeMap::new();
        for (name, check) in checks {
            let outcome = self.outcome(name, check, deadline).await;
            unusable.extend(outcome.err().map(|why| (name.to_owned(), why)));
        }
        self.0.unusable.send_if_modified(|known| {
            let changed = *known != unusable;
            *known = unusable;
            changed
        });
    }

    /// Starts a check, or returns the one that is already in progress.
    fn start_check(&self, device: &Peripheral) -> PendingCheck {
        if let Some(pending) = self.pending_checks().remove(device.name()) {
            return pending;
        }
        let (device, (sender, check)) = (device.clone(), oneshot::channel());
        // Use a dedicated thread: the check may hang forever, and the runtime waits for its own threads at shutdown.
        let spawned =
            std::thread::Builder::new().spawn(move || drop(sender.send(device.probe().map_err(|error| error.reason))));
        if let Err(error) = spawned {
            tracing::warn!(%error, "cannot spawn a thread to check a device");
        }
        check
    }

    /// Waits for a check until the deadline. A check that is still running is kept for the next caller.
    async fn outcome(&self, name: &str, mut check: PendingCheck, deadline: Instant) -> Result<(), String> {
        match tokio::time::timeout_at(deadline, &mut check).await {
            Ok(outcome) => outcome.unwrap_or_else(|_| Err("the availability check failed".to_owned())),
            Err(_) => {
                self.pending_checks().insert(name.to_owned(), check);
                Err("the device does not respond".to_owned())
            }
        }
    }

    fn pending_checks(&self) -> std::sync::MutexGuard<'_, SmallMap<String, PendingCheck>> {
        self.0.checks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks the peripherals periodically.
    pub async fn monitor(self) {
        if self.0.all.is_empty() {
            return idle(std::future::pending()).await;
        }
        loop {
            let deadline = husk_util::next_tick(CHECK_INTERVAL).deadline();
            self.recheck_until(deadline).await;
            self.check().await;
        }
    }

    /// Checks the unavailable peripherals repeatedly, and returns at the deadline.
    async fn recheck_until(&self, deadline: Instant) {
        while Instant::now() + RECHECK_INTERVAL < deadline && !self.0.unusable.borrow().is_empty() {
            idle(tokio::time::sleep(RECHECK_INTERVAL)).await;
            let devices = self.0.unusable.borrow().keys().filter_map(|name| self.0.all.get(name)).collect();
            self.check_only(devices).await;
        }
        idle(tokio::time::sleep_until(deadline)).await;
    }

    /// Returns a receiver for the unavailable peripherals, each with the reason.
    pub fn unusable(&self) -> watch::Receiver<BTreeMap<String, String>> {
        self.0.unusable.subscribe()
    }

    /// Returns all peripherals, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Peripheral> {
        self.0.all.values()
    }

    /// Returns the names of the simulated peripherals.
    pub fn simulated(&self) -> impl Iterator<Item = &str> {
        self.0.all.values().filter(|device| device.is_simulated()).map(Peripheral::name)
    }

    /// Returns the names of the simulated peripherals that a container claims.
    pub(crate) fn simulated_claims(&self, container: &Container) -> impl Iterator<Item = &str> {
        self.simulated().filter(|name| claims(container).any(|claim| claim == *name))
    }

    /// Returns the node's capacity, which is one of each peripheral.
    pub fn capacity(&self) -> ResourceList {
        self.0.all.keys().map(|name| (name.clone(), Quantity::new(1, Notation::Decimal))).collect()
    }

    /// Keeps the optional peripherals of a pod allocatable. That outlasts the pod, so that a cluster's scheduler, which
    /// ignores the annotation, can place its successor.
    pub fn declare(&self, pod: &Pod) {
        let Some(spec) = pod.spec.as_ref().filter(|_| are_optional(pod) == Ok(true)) else { return };

        for name in spec.init_containers.iter().flatten().chain(&spec.containers).flat_map(claims) {
            if self.0.all.get(name).is_some() && !self.is_optional(name) {
                self.0.optional.lock().unwrap_or_else(PoisonError::into_inner).push(name.to_owned());
                self.0.unusable.send_if_modified(|unusable| unusable.contains_key(name));
            }
        }
    }

    fn is_optional(&self, name: &str) -> bool {
        self.0.optional.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|other| other == name)
    }

    /// Returns the allocatable amounts: 1 for an available or optional peripheral, and 0 for any other.
    pub fn allocatable(&self) -> ResourceList {
        let unusable = self.0.unusable.borrow();
        let usable = |name: &String| i64::from(!unusable.contains_key(name) || self.is_optional(name));
        self.0.all.keys().map(|name| (name.clone(), Quantity::new(usable(name), Notation::Decimal))).collect()
    }

    /// Returns the peripherals that a container claims.
    ///
    /// # Errors
    /// Fails if the node has no such peripheral. The message lists those that it has.
    pub(crate) fn claimed_by(&self, pod: &Pod, container: &Container) -> Result<Vec<Peripheral>, String> {
        claims(container)
            .map(|name| match self.0.all.get(name) {
                Some(device) if are_optional(pod)? => Ok(device.clone().optional()),
                Some(device) => Ok(device.clone()),
                None => Err(self.unknown_peripheral_message(name)),
            })
            .collect()
    }

    /// Returns the name and the reason for each claimed peripheral that is unknown, or required and unavailable.
    pub(crate) async fn unavailable_claims(&self, pod: &Pod, container: &Container) -> Vec<(String, String)> {
        let mut unavailable_claims = Vec::new();
        for name in claims(container) {
            let problem = match self.0.all.get(name) {
                None => Some(self.unknown_peripheral_message(name)),
                Some(_) if are_optional(pod) == Ok(true) => None,
                Some(device) => {
                    self.outcome(name, self.start_check(device), Instant::now() + CHECK_TIMEOUT).await.err()
                }
            };
            unavailable_claims.extend(problem.map(|why| (name.to_owned(), why)));
        }
        unavailable_claims
    }

    /// Returns the reason why a pod would wait for a peripheral. It probes none, because another pod may be using them.
    pub fn missing_claim(&self, pod: &Pod) -> Option<String> {
        let spec = pod.spec.as_ref()?;
        let unusable = self.0.unusable.borrow();

        spec.init_containers.iter().flatten().chain(&spec.containers).flat_map(claims).find_map(|name| {
            if self.0.all.get(name).is_none() {
                return Some(self.unknown_peripheral_message(name));
            }
            let why = unusable.get(name).filter(|_| are_optional(pod) != Ok(true))?;
            Some(format!("{name} is unavailable: {why}; connect it, or set {OPTIONAL_ANNOTATION}"))
        })
    }

    fn unknown_peripheral_message(&self, name: &str) -> String {
        let all: Vec<&str> = self.0.all.keys().map(String::as_str).collect();
        let configured = if all.is_empty() { "none".to_owned() } else { all.join(", ") };
        format!("this node has no device {name}; `husk.devices` of the agent's configuration names {configured}")
    }
}

/// Returns the names of the peripherals that a container claims.
fn claims(container: &Container) -> impl Iterator<Item = &str> {
    let limits = container.resources.iter().flat_map(|resources| resources.limits.iter().flatten());
    let claimed = limits.filter(|(name, amount)| {
        is_peripheral(name) && !Quantity::parse(&amount.0).is_ok_and(|amount| amount.is_zero())
    });
    claimed.map(|(name, _)| name.as_str())
}

fn is_peripheral(resource: &str) -> bool {
    PeripheralKind::of_resource(resource).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use husk_engine::{Hardware, Sample};
    use serde_json::json;

    struct Nothing;

    impl husk_engine::Adc for Nothing {
        fn read(&mut self) -> Result<Sample, String> {
            Ok(Sample::default())
        }
    }

    fn device(label: &str, is_there: Arc<std::sync::atomic::AtomicBool>) -> Peripheral {
        Peripheral::new(PeripheralKind::Adc, label, move || match is_there.load(std::sync::atomic::Ordering::SeqCst) {
            true => Ok(Hardware::adc(Nothing)),
            false => Err("/dev/x: not there".into()),
        })
    }

    fn container(limits: serde_json::Value) -> Container {
        serde_json::from_value(json!({"name": "app", "resources": {"limits": limits}})).expect("a container")
    }

    // spec: RES-14
    #[tokio::test]
    async fn missing_device_is_not_allocatable_until_present() {
        let is_there = Arc::new(std::sync::atomic::AtomicBool::new(false));
        let devices = Peripherals::new([device("a", is_there.clone()), device("b", Arc::new(true.into()))]);
        let mut updates = devices.unusable();
        devices.check().await;
        assert!(updates.has_changed().expect("the sender exists"));
        assert_eq!(updates.borrow_and_update()["adc.husk.dev/a"], "/dev/x: not there");
        let amounts =
            |list: ResourceList| list.into_iter().map(|(name, amount)| format!("{name}={amount}")).collect::<Vec<_>>();
        assert_eq!(amounts(devices.allocatable()), ["adc.husk.dev/a=0", "adc.husk.dev/b=1"]);
        assert_eq!(amounts(devices.capacity()), ["adc.husk.dev/a=1", "adc.husk.dev/b=1"]);
        devices.check().await;
        assert!(!updates.has_changed().expect("the sender exists"), "nothing new");
        is_there.store(true, std::sync::atomic::Ordering::SeqCst);
        devices.check().await;
        assert!(updates.borrow_and_update().is_empty());
        assert_eq!(amounts(devices.allocatable()), ["adc.husk.dev/a=1", "adc.husk.dev/b=1"]);
    }

    // spec: RES-14
    #[tokio::test]
    async fn container_gets_the_devices_it_claims() {
        let devices = Peripherals::new([device("a", Arc::new(true.into())), device("b", Arc::new(false.into()))]);
        let labels = |limits| {
            let claimed = devices.claimed_by(&Pod::default(), &container(limits));
            claimed.map(|claimed| claimed.iter().map(|device| device.label().to_owned()).collect::<Vec<_>>())
        };
        assert_eq!(
            labels(json!({"cpu": "1", "adc.husk.dev/a": "1", "adc.husk.dev/b": "0", "ex.com/gpu": "2"})),
            Ok(vec!["a".into()])
        );
        assert_eq!(labels(json!({})), Ok(vec![]));
        let unknown = labels(json!({"gpio.husk.dev/a": 1})).expect_err("there is none");
        assert!(
            unknown.contains("no device gpio.husk.dev/a") && unknown.contains("adc.husk.dev/a, adc.husk.dev/b"),
            "{unknown}"
        );
        let unavailable_claims = devices
            .unavailable_claims(
                &Pod::default(),
                &container(json!({"adc.husk.dev/a": 1, "adc.husk.dev/b": 1, "spi.husk.dev/c": 1})),
            )
            .await;
        let names: Vec<_> = unavailable_claims.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["adc.husk.dev/b", "spi.husk.dev/c"]);
    }

    // spec: RES-14
    #[tokio::test]
    async fn hung_device_times_out_as_unavailable() {
        let (free, hung) = std::sync::mpsc::channel::<()>();
        let hung = Mutex::new(hung);
        let stuck = Peripheral::new(PeripheralKind::I2c, "stuck", move || {
            let _ = hung.lock().map(|hung| hung.recv());
            Err("it is broken".into())
        });
        let devices = Peripherals::new([stuck]);
        for _ in 0..2 {
            devices.check().await;
            assert_eq!(devices.unusable().borrow()["i2c.husk.dev/stuck"], "the device does not respond");
        }
        drop(free);
        devices.check().await;
        assert_eq!(devices.unusable().borrow()["i2c.husk.dev/stuck"], "it is broken");
    }
}
