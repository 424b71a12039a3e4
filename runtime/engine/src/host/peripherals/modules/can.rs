//! The CAN functions for core modules.

use super::{Call, CallError, CallResult, Failure, Handle, with_timeout};
use crate::host::peripherals::PeripheralsView;
use crate::host::peripherals::bindings::can::{ErrorCode, Filter, Frame, FrameKind};
use crate::host::peripherals::can::OpenBus;

/// The size of `struct husk_can_frame`: the ID, the length, the flags, two reserved bytes, and the data.
const FRAME_SIZE: u32 = 72;
const DATA_OFFSET: usize = 8;
/// The size of `struct husk_can_filter`: the ID, the mask and the flags, each a 32-bit word.
const FILTER_SIZE: u32 = 12;
/// Maximum number of filters read from guest memory. The bus applies a lower limit afterwards.
const MAX_FILTERS: u32 = 64;

const EXTENDED: u8 = 1;
const REMOTE: u8 = 2;
const FD: u8 = 4;
const FD_BIT_RATE_SWITCH: u8 = FD | 8;

impl From<ErrorCode> for Failure {
    fn from(error: ErrorCode) -> Self {
        match error {
            ErrorCode::Closed => Self::Closed,
            ErrorCode::BusOff => Self::BusOff,
            ErrorCode::Overrun => Self::Overrun,
            ErrorCode::QueueFull => Self::QueueFull,
            ErrorCode::NotAllowed => Self::NotAllowed,
            ErrorCode::NoFd => Self::NoFd,
            ErrorCode::Invalid => Self::Invalid,
            ErrorCode::Other => Self::Other,
        }
    }
}

impl<G: PeripheralsView> Call<'_, G> {
    fn can_bus(&mut self, handle: i32) -> Result<OpenBus, CallError> {
        match self.handle(handle)? {
            Handle::Can(bus) => Ok(bus.clone()),
            _ => Err(Failure::Invalid.into()),
        }
    }

    /// Writes the next frame to guest memory and returns 1, or returns 0 on timeout.
    pub(super) async fn can_receive(&mut self, handle: i32, pointer: i32, timeout: i64) -> CallResult {
        let bus = self.can_bus(handle)?;
        self.bytes(pointer, FRAME_SIZE)?;

        with_timeout(timeout, bus.readable()).await.transpose()?;
        let Some(frame) = bus.receive().await? else { return Ok(0) };

        let kind = match frame.kind {
            FrameKind::Data => 0,
            FrameKind::Remote => REMOTE,
            FrameKind::Fd => FD,
            FrameKind::FdBitRateSwitch => FD_BIT_RATE_SWITCH,
        };
        let place = self.bytes(pointer, FRAME_SIZE)?;
        place.fill(0);
        place[..4].copy_from_slice(&frame.id.to_le_bytes());
        place[4] = u8::try_from(frame.data.len()).map_err(|_| Failure::Other)?;
        place[5] = kind | if frame.extended { EXTENDED } else { 0 };
        place[DATA_OFFSET..].get_mut(..frame.data.len()).ok_or(Failure::Other)?.copy_from_slice(&frame.data);
        Ok(1)
    }

    pub(super) async fn can_send(&mut self, handle: i32, pointer: i32) -> CallResult {
        let bus = self.can_bus(handle)?;
        let bytes = self.copy(pointer, FRAME_SIZE)?;

        let kind = match bytes[5] & !EXTENDED {
            0 => FrameKind::Data,
            REMOTE => FrameKind::Remote,
            FD => FrameKind::Fd,
            FD_BIT_RATE_SWITCH => FrameKind::FdBitRateSwitch,
            _ => return Err(Failure::Invalid.into()),
        };
        let data = bytes[DATA_OFFSET..].get(..bytes[4].into()).ok_or(Failure::Invalid)?.to_vec();
        bus.send(&Frame { id: word(&bytes), extended: bytes[5] & EXTENDED != 0, kind, data }).await?;
        Ok(0)
    }

    pub(super) async fn can_set_filters(&mut self, handle: i32, pointer: i32, count: i32) -> CallResult {
        let bus = self.can_bus(handle)?;
        let count = u32::try_from(count).ok().filter(|count| *count <= MAX_FILTERS).ok_or(Failure::Invalid)?;
        let bytes = self.copy(pointer, count * FILTER_SIZE)?;

        let filters = bytes.as_chunks::<{ FILTER_SIZE as usize }>().0.iter().map(|filter| {
            let flags = word(&filter[8..]);
            let decoded = Filter { id: word(filter), mask: word(&filter[4..]), extended: flags != 0 };
            (flags <= EXTENDED.into()).then_some(decoded)
        });
        let filters = filters.collect::<Option<_>>().ok_or(Failure::Invalid)?;
        bus.set_filters(filters).await?;
        Ok(0)
    }
}

/// Returns the little-endian word with which `bytes` starts.
fn word(bytes: &[u8]) -> u32 {
    bytes.first_chunk().copied().map(u32::from_le_bytes).unwrap_or_default()
}
