//! Brings a CAN interface into its configured state.

use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::io::Errno;

use super::netlink::{self, Controller, Link, LinkState};
use crate::host::peripherals::can::{Setup, Timing};

/// Timeout for a new link to become operational. The kernel processes changes of the carrier once per second.
const CARRIER_TIMEOUT: Duration = Duration::from_millis(1200);

/// Serializes changes, because two peripherals can share an interface.
static CHANGING: Mutex<()> = Mutex::new(());

/// The reason why a CAN interface cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum InterfaceError {
    #[error("no such network interface; plug in the adapter, or load its driver")]
    Missing,
    #[error("not a CAN interface; correct `interface`")]
    NotCan,
    #[error("the interface is down; set bitRate so that the agent brings it up, or use `ip link`")]
    Down,
    #[error("the interface has no CAN controller, and so no bit rate; remove bitRate")]
    NoController,
    #[error("the interface is a real controller; remove virtual, or choose another name")]
    NotVirtual,
    #[error("the kernel cannot create a virtual CAN interface; load the module vcan")]
    NoVcan,
    #[error("the agent lacks CAP_NET_ADMIN to configure the interface; grant it, or apply the settings with `ip link`")]
    NotPermitted,
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("the controller went bus-off; check the bit rate, the wiring and the termination")]
    BusOff,
    #[error("the controller is bus-off and is not restarted; set bitRate, or restart-ms with `ip link`")]
    StaysOff,
    #[error("cannot open a CAN socket: {0}; check that the modules can and can-raw are loaded")]
    Socket(io::Error),
    #[error("cannot read or configure the interface: {0}")]
    Netlink(Errno),
}

/// A setting that the controller does not support.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the controller does not support CAN FD; remove dataBitRate")]
    NoFd,
    #[error("the controller does not support the configured bitRate or dataBitRate ({0}); change it")]
    Rejected(Errno),
    #[error("the controller's clock cannot generate {wanted} bit/s, only {nearest}; change the bit rate")]
    Inexact { wanted: u32, nearest: u32 },
}

impl From<Errno> for InterfaceError {
    fn from(errno: Errno) -> Self {
        match errno {
            Errno::NODEV => Self::Missing,
            Errno::PERM => Self::NotPermitted,
            _ => Self::Netlink(errno),
        }
    }
}

/// Earlier observations of one interface. They are discarded when an adapter is plugged in again.
#[derive(Debug, Default)]
pub(super) struct History {
    index: u32,
    /// Refused settings are not tried again, because the kernel logs each attempt.
    refusal: Option<Refusal>,
    /// Whether the driver cannot restart the controller, as that of `gs_usb` adapters.
    lacks_restart: bool,
    /// The kernel's count of bus-off states at the last report.
    bus_offs: u32,
    /// Whether the agent has ended a bus-off state since the last report.
    was_restarted: bool,
}

impl History {
    /// Fails if the controller is bus-off, or has been since the last call.
    pub(super) fn report_bus_off(&mut self, link: &Link) -> Result<(), InterfaceError> {
        let Some(controller) = link.controller else { return Ok(()) };
        let has_new_count = std::mem::replace(&mut self.bus_offs, controller.bus_offs) != controller.bus_offs;
        let was_off = std::mem::take(&mut self.was_restarted) || has_new_count;

        if controller.is_bus_off && controller.timing.restart_ms == 0 {
            Err(InterfaceError::StaysOff)
        } else if controller.is_bus_off || was_off {
            Err(InterfaceError::BusOff)
        } else {
            Ok(())
        }
    }

    /// Returns whether a controller can keep running as it is.
    fn is_satisfied_by(&self, controller: &Controller, wanted: Timing) -> bool {
        let actual = controller.timing;
        let restarts = if self.lacks_restart { !controller.is_bus_off } else { actual.restart_ms == wanted.restart_ms };
        restarts && actual.data_bit_rate.is_some() == wanted.data_bit_rate.is_some() && compare(actual, wanted).is_ok()
    }
}

/// Returns the state of an interface that is up. One that already has its settings is not changed, which needs no
/// privilege and interrupts no traffic.
pub(super) fn bring_up(name: &str, setup: Setup, history: &mut History) -> Result<Link, InterfaceError> {
    apply(name, setup, history)?;

    let deadline = Instant::now() + CARRIER_TIMEOUT;
    loop {
        let link = netlink::get(name)?;
        let is_starting = !link.is_running && link.controller.is_some_and(|controller| !controller.is_bus_off);
        if !is_starting || Instant::now() >= deadline {
            return Ok(link);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn apply(name: &str, setup: Setup, history: &mut History) -> Result<(), InterfaceError> {
    let _changing = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
    let link = match netlink::get(name) {
        Err(Errno::NODEV) if setup == Setup::Virtual => match netlink::create_virtual(name) {
            Err(Errno::OPNOTSUPP) => return Err(InterfaceError::NoVcan),
            created => created.and_then(|()| netlink::get(name))?,
        },
        link => link?,
    };
    if !link.is_can {
        return Err(InterfaceError::NotCan);
    }

    if history.index != link.index {
        let bus_offs = link.controller.map_or(0, |controller| controller.bus_offs);
        *history = History { index: link.index, bus_offs, ..History::default() };
    }

    match (setup, link.controller) {
        (Setup::Virtual, Some(_)) => Err(InterfaceError::NotVirtual),
        (Setup::External | Setup::Virtual, _) if link.is_up => Ok(()),
        (Setup::External, _) => Err(InterfaceError::Down),
        (Setup::Virtual, None) => Ok(netlink::set_state(link.index, LinkState::Up)?),
        (Setup::Controller(_), None) => Err(InterfaceError::NoController),
        (Setup::Controller(wanted), Some(actual)) if link.is_up && history.is_satisfied_by(&actual, wanted) => Ok(()),
        (Setup::Controller(wanted), Some(actual)) => {
            if let Some(refusal) = history.refusal {
                return Err(refusal.into());
            }

            history.was_restarted |= link.is_up && actual.is_bus_off;
            let configured = configure(name, link.index, actual.timing, wanted, history);
            if let Err(InterfaceError::Refused(refusal)) = configured {
                history.refusal = Some(refusal);
            }
            configured
        }
    }
}

/// Changes the settings of a controller, which the kernel permits only while the interface is down.
fn configure(name: &str, index: u32, old: Timing, wanted: Timing, history: &mut History) -> Result<(), InterfaceError> {
    netlink::set_state(index, LinkState::Down)?;

    match netlink::set_bit_rates(index, old, wanted) {
        Err(Errno::OPNOTSUPP) if wanted.data_bit_rate.is_some() => return Err(Refusal::NoFd.into()),
        Err(errno @ (Errno::OPNOTSUPP | Errno::INVAL | Errno::DOM | Errno::RANGE)) => {
            return Err(Refusal::Rejected(errno).into());
        }
        result => result?,
    }
    let actual = netlink::get(name)?.controller.ok_or(InterfaceError::NoController)?.timing;
    compare(actual, wanted)?;

    match netlink::set_restart_delay(index, wanted.restart_ms) {
        Err(Errno::OPNOTSUPP) => history.lacks_restart = true,
        result => result?,
    }
    netlink::set_state(index, LinkState::Up)?;

    tracing::info!(interface = name, actual.bit_rate, actual.data_bit_rate, "CAN interface configured");
    Ok(())
}

/// Checks that the bit rates are within 0.5 % of the wanted ones. The kernel accepts 5 %, at which the controller would
/// destroy the frames of all other nodes.
fn compare(actual: Timing, wanted: Timing) -> Result<(), Refusal> {
    let rates = [Some((actual.bit_rate, wanted.bit_rate)), actual.data_bit_rate.zip(wanted.data_bit_rate)];
    match rates.into_iter().flatten().find(|(nearest, wanted)| nearest.abs_diff(*wanted) > wanted / 200) {
        Some((nearest, wanted)) => Err(Refusal::Inexact { wanted, nearest }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMING: Timing = Timing { bit_rate: 250_000, data_bit_rate: None, restart_ms: 100 };
    const ACTIVE: Controller = Controller { timing: TIMING, is_bus_off: false, bus_offs: 0 };

    #[test]
    fn short_bus_off_is_reported_once() {
        let mut history = History::default();
        let mut report = |controller| {
            let link = Link { index: 1, is_can: true, is_up: true, is_running: true, controller: Some(controller) };
            history.report_bus_off(&link)
        };

        assert!(report(ACTIVE).is_ok());
        let recovered = Controller { bus_offs: 1, ..ACTIVE };
        assert!(matches!(report(recovered), Err(InterfaceError::BusOff)));
        assert!(report(recovered).is_ok());

        let stuck = Controller { is_bus_off: true, timing: Timing { restart_ms: 0, ..TIMING }, ..recovered };
        assert!(matches!(report(stuck), Err(InterfaceError::StaysOff)));
    }

    #[test]
    fn only_a_relevant_difference_restarts_the_controller() {
        let keeps = |timing| History::default().is_satisfied_by(&Controller { timing, ..ACTIVE }, TIMING);
        assert!(keeps(Timing { bit_rate: 250_100, ..TIMING }));
        assert!(!keeps(Timing { bit_rate: 242_424, ..TIMING }));
        assert!(!keeps(Timing { data_bit_rate: Some(2_000_000), ..TIMING }));
        assert!(!keeps(Timing { restart_ms: 0, ..TIMING }));

        let history = History { lacks_restart: true, ..History::default() };
        let controller = Controller { timing: Timing { restart_ms: 0, ..TIMING }, ..ACTIVE };
        assert!(history.is_satisfied_by(&controller, TIMING));
        assert!(!history.is_satisfied_by(&Controller { is_bus_off: true, ..controller }, TIMING));
    }
}
