//! The entries `can.husk.dev/NAME` of `husk.devices`.

use std::path::Path;
use std::time::Duration;

use husk_api::duration::ConfigDuration;
use husk_engine::can::{Filter, MAX_NODE_FILTERS, Permissions};
use serde::Deserialize;

use super::simulator::Address;
use super::usb::Selector;

/// Default time for which a controller stays off the bus.
const RESTART_DELAY: Duration = Duration::from_millis(100);
const MAX_BIT_RATE: u32 = 1_000_000;
const MAX_DATA_BIT_RATE: u32 = 20_000_000;
/// Linux's limit for the name of an interface, in bytes.
const MAX_NAME: usize = 15;

/// The configuration of a CAN bus.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct CanSettings {
    /// The name of the network interface, or a USB selector. Required.
    pub(super) interface: String,
    /// Bits per second, from 1000 to 1000000. With it, the agent configures the interface. Default: unchanged.
    bit_rate: Option<u32>,
    /// With `bitRate`, enables CAN FD with this bit rate in the data phase. Default: none.
    data_bit_rate: Option<u32>,
    /// With `bitRate`, the time for which the controller stays bus-off, from `1ms` to `1h`. Default: `100ms`.
    restart_delay: Option<ConfigDuration>,
    /// Whether the agent creates the interface as a `vcan`. Default: `false`.
    #[serde(default, rename = "virtual")]
    is_virtual: bool,
    /// Up to 16 filters for the frames that the container receives. Default: all frames.
    receive: Option<Vec<IdFilter>>,
    /// Up to 16 filters for the frames that the container may send. Default: all frames.
    send: Option<Vec<IdFilter>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdFilter {
    /// The ID to match. Required.
    id: u32,
    /// The bits of the ID that are compared. Default: all.
    mask: Option<u32>,
    /// Whether the filter matches 29-bit IDs, and not 11-bit IDs. Default: `false`.
    #[serde(default)]
    extended: bool,
}

/// The way in which an interface is brought up.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Setup {
    /// By the system's own network configuration.
    External,
    Virtual,
    Controller(Timing),
}

/// The settings of a CAN controller.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Timing {
    pub(super) bit_rate: u32,
    /// The bit rate of the data phase, or `None` in classic mode.
    pub(super) data_bit_rate: Option<u32>,
    /// Delay before the kernel restarts a controller after bus-off. With 0, it does not.
    pub(super) restart_ms: u32,
}

/// A setting of a CAN bus that is out of range or contradicts another.
#[derive(Debug, thiserror::Error)]
#[error("{field}: {problem}")]
pub(crate) struct InvalidCanSetting {
    field: String,
    problem: String,
}

fn invalid(field: impl Into<String>, problem: impl Into<String>) -> Result<(), InvalidCanSetting> {
    Err(InvalidCanSetting { field: field.into(), problem: problem.into() })
}

impl CanSettings {
    /// Checks the constraints that the types cannot express.
    pub(crate) fn check(&self) -> Result<(), InvalidCanSetting> {
        if let Some(Err(error)) = self.simulator().as_ref().map(Address::check) {
            return invalid("interface", error.to_string());
        }
        match Selector::parse(Path::new(&self.interface)) {
            Err(error) => return invalid("interface", error.to_string()),
            Ok(Some(_)) if self.is_virtual => return invalid("interface", "must be a name if virtual is true"),
            Ok(None) if !is_interface_name(&self.interface) && self.simulator().is_none() => {
                return invalid(
                    "interface",
                    "must be the name of a network interface, such as can0, or a USB selector",
                );
            }
            Ok(_) => {}
        }

        check_filters("receive", self.receive.as_deref().unwrap_or_default())?;
        check_filters("send", self.send.as_deref().unwrap_or_default())?;

        let Some(bit_rate) = self.bit_rate else {
            let needs_bit_rate = self.data_bit_rate.is_some() || self.restart_delay.is_some();
            return if needs_bit_rate {
                invalid("bitRate", "is required for dataBitRate and restartDelay")
            } else {
                Ok(())
            };
        };
        if self.is_virtual {
            invalid("bitRate", "a virtual bus has no bit rate; remove bitRate or virtual")
        } else if !(1000..=MAX_BIT_RATE).contains(&bit_rate) {
            invalid("bitRate", format!("must be from 1000 to {MAX_BIT_RATE} bits per second"))
        } else if self.data_bit_rate.is_some_and(|rate| !(bit_rate..=MAX_DATA_BIT_RATE).contains(&rate)) {
            invalid("dataBitRate", format!("must be from bitRate to {MAX_DATA_BIT_RATE} bits per second"))
        } else if self.restart_delay.is_some_and(|delay| !(1..=3_600_000).contains(&delay.0.as_millis())) {
            invalid("restartDelay", "must be from 1ms to 1h")
        } else {
            Ok(())
        }
    }

    /// Checks that two containers can hold this bus and the one named `name` at the same time.
    pub(crate) fn check_against(&self, name: &str, other: &Self) -> Result<(), InvalidCanSetting> {
        if self.interface != other.interface || self.simulator().is_some() {
            return Ok(());
        }
        if self.setup() != other.setup() {
            let fields = "bitRate, dataBitRate, restartDelay and virtual";
            return invalid("interface", format!("is also that of {name}; give both the same {fields}"));
        }

        // Two nodes that send one ID at the same time both win the arbitration, and destroy each other's frames.
        let others = filters(other.send.as_deref());
        let overlaps = |own: &Filter| others.iter().any(|other| own.intersection(other).is_some());
        if filters(self.send.as_deref()).iter().any(overlaps) {
            return invalid("send", format!("overlaps that of {name} on the same interface; permit each ID only once"));
        }
        Ok(())
    }

    /// Returns the script that serves the bus, if it is simulated.
    pub(super) fn simulator(&self) -> Option<Address> {
        Address::from_location(Path::new(&self.interface))
    }

    pub(super) fn setup(&self) -> Setup {
        let delay = self.restart_delay.map_or(RESTART_DELAY, |delay| delay.0);
        let restart_ms = u32::try_from(delay.as_millis()).unwrap_or(u32::MAX);
        match self.bit_rate {
            Some(bit_rate) => Setup::Controller(Timing { bit_rate, data_bit_rate: self.data_bit_rate, restart_ms }),
            None if self.is_virtual => Setup::Virtual,
            None => Setup::External,
        }
    }

    pub(super) fn permissions(&self) -> Permissions {
        Permissions { receive: filters(self.receive.as_deref()), send: filters(self.send.as_deref()) }
    }
}

fn is_interface_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"/:%".contains(&byte);
    (1..=MAX_NAME).contains(&name.len()) && name.bytes().all(is_allowed)
}

fn check_filters(field: &str, filters: &[IdFilter]) -> Result<(), InvalidCanSetting> {
    if filters.len() > MAX_NODE_FILTERS {
        return invalid(field, format!("must have at most {MAX_NODE_FILTERS} filters; combine IDs with a mask"));
    }

    for (index, filter) in filters.iter().enumerate() {
        let max = Filter::max_id(filter.extended);
        let remedy = if filter.extended { "" } else { "; for 29-bit IDs, add `extended: true`" };
        for (name, value) in [("id", filter.id), ("mask", filter.mask.unwrap_or(max))] {
            if value > max {
                return invalid(format!("{field}[{index}].{name}"), format!("must be at most {max:#x}{remedy}"));
            }
        }
    }
    Ok(())
}

/// Converts a configured list. A missing one permits every frame.
fn filters(configured: Option<&[IdFilter]>) -> Vec<Filter> {
    let convert = |&IdFilter { id, mask, extended }: &IdFilter| Filter {
        id,
        mask: mask.unwrap_or(Filter::max_id(extended)),
        extended,
    };
    configured.map_or(Filter::ALL.to_vec(), |filters| filters.iter().map(convert).collect())
}
