//! The line settings of a serial port: framing, flow control and RS-485.

use std::time::Duration;

use husk_api::duration::ConfigDuration;
use serde::Deserialize;

/// Linux's maximum for the delays of RS-485.
const MAX_RTS_DELAY: Duration = Duration::from_millis(100);

/// The settings of a serial port besides its path and baud rate. `PortEntry` describes them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct LineSettings {
    pub(super) data_bits: Option<u8>,
    pub(super) parity: Option<Parity>,
    pub(super) stop_bits: Option<u8>,
    pub(super) flow_control: Option<FlowControl>,
    pub(super) rs485: Option<bool>,
    pub(super) rts_on_send: Option<bool>,
    pub(super) rts_delay_before_send: Option<ConfigDuration>,
    pub(super) rts_delay_after_send: Option<ConfigDuration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Parity {
    None,
    Even,
    Odd,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum FlowControl {
    None,
    /// RTS and CTS.
    Hardware,
    /// XON and XOFF.
    Software,
}

/// A line setting that is out of range or contradicts another.
#[derive(Debug, thiserror::Error)]
#[error("{field}: {problem}")]
pub(crate) struct InvalidLineSetting {
    field: &'static str,
    problem: &'static str,
}

impl LineSettings {
    /// Checks the constraints that the types cannot express.
    pub(crate) fn check(&self) -> Result<(), InvalidLineSetting> {
        let invalid = |field, problem| Err(InvalidLineSetting { field, problem });

        let delays =
            [("rtsDelayBeforeSend", self.rts_delay_before_send), ("rtsDelayAfterSend", self.rts_delay_after_send)];
        for (field, delay) in delays {
            if delay.is_some_and(|delay| delay.0 > MAX_RTS_DELAY || !delay.0.subsec_nanos().is_multiple_of(1_000_000)) {
                return invalid(field, "must be whole milliseconds, up to 100ms");
            }
        }

        let has_rts_setting = self.rts_on_send.is_some() || delays.iter().any(|(_, delay)| delay.is_some());
        match self {
            Self { data_bits: Some(..5 | 9..), .. } => invalid("dataBits", "must be from 5 to 8"),
            Self { stop_bits: Some(0 | 3..), .. } => invalid("stopBits", "must be 1 or 2"),
            Self { rs485: Some(true), flow_control: Some(FlowControl::Hardware), .. } => {
                invalid("flowControl", "`hardware` and rs485 both need RTS; remove one of them")
            }
            Self { rs485: None | Some(false), .. } if has_rts_setting => {
                invalid("rs485", "must be true for rtsOnSend and the RTS delays")
            }
            _ => Ok(()),
        }
    }
}
