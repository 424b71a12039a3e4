//! CAN and CAN FD buses.

use alloc::string::String;
use core::fmt;
use core::time::Duration;

use super::sys::can as sys;
use super::{CanFilter, CanFrame, OpenError};
use crate::time;

const DOMAIN: &str = "can";

/// Interval between attempts to send while the transmit queue is full. Linux does not signal that it has room again.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// Error returned by the operations on a CAN bus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CanError {
    /// The interface is down or unplugged. The handle works again when it is back.
    Closed,
    /// The controller has left the bus after repeated transmit errors. The node restarts it.
    BusOff,
    /// Frames were lost, because the receive queue was full. The next call returns the frame after the gap.
    Overrun,
    /// The transmit queue is full, and the frame was not queued.
    QueueFull,
    /// The node's configuration does not permit the container to send this ID.
    NotAllowed,
    /// The frame is a CAN FD frame, but the interface is in classic mode.
    NoFd,
    /// There are more than [`Can::MAX_FILTERS`] filters.
    TooManyFilters,
    /// A hardware error occurred.
    Other,
}

impl fmt::Display for CanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed => "CAN interface is down or unplugged",
            Self::BusOff => "CAN controller is bus-off; check the bit rate, the wiring and the termination",
            Self::Overrun => "CAN frames were lost; receive more often, or set filters",
            Self::QueueFull => "CAN transmit queue is full; check that another node acknowledges the frames",
            Self::NotAllowed => "CAN ID is not permitted; add it to `send` in the node's configuration",
            Self::NoFd => "CAN interface is not in FD mode; set `dataBitRate` in the node's configuration",
            Self::TooManyFilters => "more than 32 CAN filters; combine IDs with a mask",
            Self::Other => "CAN bus failed",
        })
    }
}

impl core::error::Error for CanError {}

impl embedded_can::Error for CanError {
    fn kind(&self) -> embedded_can::ErrorKind {
        if *self == Self::Overrun { embedded_can::ErrorKind::Overrun } else { embedded_can::ErrorKind::Other }
    }
}

/// A CAN bus. The bit rates, and the IDs that the container may use, are set in the node's configuration.
///
/// All handles of a container share one receive queue and one list of filters. The traits of `embedded-can` define only
/// classic frames, so their `receive` skips CAN FD frames. [`receive_for`](Self::receive_for) returns both.
///
/// ```
/// use embedded_can::blocking::Can as _;
/// use embedded_can::{Frame as _, StandardId};
/// use husk_guest::devices::{Can, CanFilter, CanFrame, native};
///
/// let id = |raw| StandardId::new(raw).expect("11 bits");
/// let peer = native::can("bus0");
///
/// let mut bus = Can::open("bus0").expect("it is claimed");
/// bus.set_filters(&[CanFilter::new(id(0x180), 0x780)])?;
/// peer.send(CanFrame::new(id(0x701), &[5]).expect("short"));
/// peer.send(CanFrame::new(id(0x181), &[1, 2]).expect("short"));
/// assert_eq!(bus.receive()?.data(), [1, 2]);
///
/// let request = CanFrame::new_remote(id(0x181), 2).expect("short");
/// bus.transmit(&request)?;
/// assert_eq!(peer.take(), [request]);
/// # Ok::<(), husk_guest::devices::CanError>(())
/// ```
#[derive(Debug)]
pub struct Can {
    bus: sys::Bus,
    #[cfg_attr(target_os = "none", expect(dead_code, reason = "there are no poll files"))]
    name: String,
}

impl Can {
    /// Maximum number of filters for [`set_filters`](Self::set_filters).
    pub const MAX_FILTERS: usize = 32;

    /// Opens the bus that the container claims as `can.husk.dev/<name>`.
    ///
    /// # Errors
    /// Fails if the container does not claim the bus.
    pub fn open(name: &str) -> Result<Self, OpenError> {
        let bus = sys::Bus::open(name).map_err(|why| OpenError::new(DOMAIN, name, why))?;
        Ok(Self { bus, name: name.into() })
    }

    /// Receives only the frames that match one of these filters, and that the node's configuration permits. The filters
    /// also apply to frames that are already queued, and after the interface was down.
    ///
    /// # Errors
    /// Fails if there are too many filters.
    pub fn set_filters(&mut self, filters: &[CanFilter]) -> Result<(), CanError> {
        if filters.len() > Self::MAX_FILTERS {
            return Err(CanError::TooManyFilters);
        }
        self.bus.set_filters(filters)
    }

    /// Blocks until a frame is available and returns it. Returns `None` if `timeout` expires first. A `timeout` of
    /// `None` waits indefinitely.
    ///
    /// # Errors
    /// Fails once for each bus-off state and each loss of frames, and at every call while the interface is down.
    pub fn receive_for(&mut self, timeout: Option<Duration>) -> Result<Option<CanFrame>, CanError> {
        self.bus.receive(timeout)
    }

    /// Queues a frame for transmission. While the queue is full, blocks for up to `timeout`, or indefinitely if that is
    /// `None`.
    ///
    /// # Errors
    /// Fails if the frame was not queued. [`CanError::QueueFull`] means that the timeout has expired.
    pub fn send_for(&mut self, frame: &CanFrame, timeout: Option<Duration>) -> Result<(), CanError> {
        let started = time::now();
        loop {
            match self.bus.send(frame) {
                Err(CanError::QueueFull) if timeout.is_none_or(|timeout| time::now() - started < timeout) => {
                    time::sleep(RETRY_INTERVAL);
                }
                result => return result,
            }
        }
    }

    /// Opens a file that `poll(2)` reports as readable when [`receive_for`](Self::receive_for) would not block, so that
    /// one call can wait for the bus and for sockets. The file itself has no data.
    ///
    /// # Errors
    /// Fails with `Unsupported` on targets other than `wasm32-wasip2`.
    #[cfg(not(target_os = "none"))]
    pub fn poll_file(&self) -> std::io::Result<std::fs::File> {
        super::poll::open_file(DOMAIN, &self.name)
    }

    /// Returns a `wasi:io` pollable that is ready when [`receive_for`](Self::receive_for) would not block.
    #[cfg(all(target_os = "wasi", target_env = "p2"))]
    pub fn subscribe(&self) -> super::Subscription<'_> {
        super::Subscription::new(self.bus.subscribe())
    }
}

impl embedded_can::blocking::Can for Can {
    type Frame = CanFrame;
    type Error = CanError;

    fn transmit(&mut self, frame: &CanFrame) -> Result<(), CanError> {
        self.send_for(frame, None)
    }

    fn receive(&mut self) -> Result<CanFrame, CanError> {
        loop {
            if let Some(frame) = self.receive_for(None)?.filter(|frame| !frame.is_fd()) {
                return Ok(frame);
            }
        }
    }
}

impl embedded_can::nb::Can for Can {
    type Frame = CanFrame;
    type Error = CanError;

    fn transmit(&mut self, frame: &CanFrame) -> nb::Result<Option<CanFrame>, CanError> {
        match self.bus.send(frame) {
            Err(CanError::QueueFull) => Err(nb::Error::WouldBlock),
            result => Ok(result.map(|()| None)?),
        }
    }

    fn receive(&mut self) -> nb::Result<CanFrame, CanError> {
        loop {
            let frame = self.receive_for(Some(Duration::ZERO))?.ok_or(nb::Error::WouldBlock)?;
            if !frame.is_fd() {
                return Ok(frame);
            }
        }
    }
}
