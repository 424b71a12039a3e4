//! CAN frames and ID filters.

use embedded_can::{ExtendedId, Id, StandardId};

/// Maximum number of data bytes in a classic frame and in a CAN FD frame.
const MAX_CLASSIC: usize = 8;
pub(crate) const MAX_FD: usize = 64;

/// The format of a [`CanFrame`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CanFrameKind {
    /// A classic data frame, with up to 8 bytes.
    Data,
    /// A classic remote frame, which requests up to 8 bytes.
    Remote,
    /// A CAN FD frame, with up to 8 bytes, or with 12, 16, 20, 24, 32, 48 or 64.
    Fd,
    /// A CAN FD frame whose data is sent at the data bit rate.
    FdBitRateSwitch,
}

/// A classic or CAN FD frame. Its other constructors and accessors are those of [`embedded_can::Frame`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CanFrame {
    id: Id,
    kind: CanFrameKind,
    length: u8,
    data: [u8; MAX_FD],
}

impl CanFrame {
    /// Creates a frame of any format. Returns `None` if that format does not allow the length of `data`. For a remote
    /// frame, only the length counts.
    pub fn with_kind(id: impl Into<Id>, kind: CanFrameKind, data: &[u8]) -> Option<Self> {
        let mut frame = Self { id: id.into(), kind, length: u8::try_from(data.len()).ok()?, data: [0; MAX_FD] };
        if data.len() > MAX_CLASSIC && !(frame.is_fd() && [12, 16, 20, 24, 32, 48, 64].contains(&data.len())) {
            return None;
        }

        if kind != CanFrameKind::Remote {
            frame.data[..data.len()].copy_from_slice(data);
        }
        Some(frame)
    }

    /// Returns the format of the frame.
    pub fn kind(&self) -> CanFrameKind {
        self.kind
    }

    /// Returns whether this is a CAN FD frame.
    pub fn is_fd(&self) -> bool {
        matches!(self.kind, CanFrameKind::Fd | CanFrameKind::FdBitRateSwitch)
    }

    /// Returns the standard or extended ID as a number.
    pub fn raw_id(&self) -> u32 {
        raw(self.id)
    }

    /// Returns the data, or as many zeros as a remote frame requests.
    pub(crate) fn payload(&self) -> &[u8] {
        &self.data[..self.length.into()]
    }
}

impl embedded_can::Frame for CanFrame {
    fn new(id: impl Into<Id>, data: &[u8]) -> Option<Self> {
        Self::with_kind(id, CanFrameKind::Data, data)
    }

    fn new_remote(id: impl Into<Id>, dlc: usize) -> Option<Self> {
        Self::with_kind(id, CanFrameKind::Remote, [0; MAX_CLASSIC].get(..dlc)?)
    }

    fn is_extended(&self) -> bool {
        matches!(self.id, Id::Extended(_))
    }

    fn is_remote_frame(&self) -> bool {
        self.kind == CanFrameKind::Remote
    }

    fn id(&self) -> Id {
        self.id
    }

    /// Returns the number of data bytes, which for a CAN FD frame can exceed 8.
    fn dlc(&self) -> usize {
        self.length.into()
    }

    fn data(&self) -> &[u8] {
        if self.is_remote_frame() { &[] } else { self.payload() }
    }
}

/// Selects frames by their ID. A filter for a standard ID matches no extended frame, and the reverse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CanFilter {
    pub(crate) id: u32,
    pub(crate) mask: u32,
    pub(crate) is_extended: bool,
}

impl CanFilter {
    /// Creates a filter for the IDs that equal `id` in all bits that are set in `mask`.
    pub fn new(id: impl Into<Id>, mask: u32) -> Self {
        let id = id.into();
        Self { id: raw(id), mask, is_extended: matches!(id, Id::Extended(_)) }
    }

    /// Creates a filter for one ID.
    pub fn exact(id: impl Into<Id>) -> Self {
        Self::new(id, u32::MAX)
    }

    /// Returns whether the filter selects a frame.
    pub fn matches(&self, frame: &CanFrame) -> bool {
        self.is_extended == matches!(frame.id, Id::Extended(_)) && (self.id ^ frame.raw_id()) & self.mask == 0
    }
}

fn raw(id: Id) -> u32 {
    match id {
        Id::Standard(id) => id.as_raw().into(),
        Id::Extended(id) => id.as_raw(),
    }
}

/// Converts a number from the host to an ID. Returns `None` if it has too many bits.
#[cfg_attr(not(target_family = "wasm"), expect(dead_code, reason = "the mocks have no host"))]
pub(crate) fn id_from_raw(raw: u32, is_extended: bool) -> Option<Id> {
    if is_extended { ExtendedId::new(raw).map(Id::from) } else { StandardId::new(raw.try_into().ok()?).map(Id::from) }
}
