//! One connection to a CAN bus, from its opening until its interface goes down or its container exits.

use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use super::bindings::can::{ErrorCode, Filter, Frame, FrameKind};
use super::cause::Cause;
use crate::limits::interrupt::interruptible;

/// Maximum number of filters in a list of the node's configuration. Combined with a guest's, they stay within Linux's
/// limit of 512.
pub const MAX_NODE_FILTERS: usize = 16;
const MAX_GUEST_FILTERS: usize = 32;

/// A non-blocking driver of a CAN bus.
#[async_trait::async_trait]
pub trait Socket: Send + Sync {
    /// Returns the oldest queued frame or error.
    fn try_receive(&self) -> Result<Option<Frame>, ErrorCode>;

    /// Waits until something may have been queued since `try_receive` last returned `None`. Must be cancel safe.
    async fn changed(&self);

    /// Queues a valid frame for transmission.
    fn try_send(&self, frame: &Frame) -> Result<(), ErrorCode>;

    /// Makes the driver queue only the frames that match one of the filters. May block, and so may dropping it.
    fn set_filters(&self, filters: &[Filter]) -> Result<(), ErrorCode>;
}

/// The frames that the node's configuration permits a container to receive and to send.
#[derive(Clone, Debug)]
pub struct Permissions {
    /// The filters of which a received frame must match one.
    pub receive: Vec<Filter>,
    /// The filters of which a sent frame must match one.
    pub send: Vec<Filter>,
}

impl Filter {
    /// The filters that together match every frame.
    pub const ALL: [Self; 2] = [Self { id: 0, mask: 0, extended: false }, Self { id: 0, mask: 0, extended: true }];

    /// Returns the highest extended or standard ID.
    pub fn max_id(extended: bool) -> u32 {
        if extended { 0x1fff_ffff } else { 0x7ff }
    }

    /// Returns the filter for the frames that match both filters, or `None` if there are none.
    pub fn intersection(&self, other: &Self) -> Option<Self> {
        let overlaps = self.extended == other.extended && (self.id ^ other.id) & self.mask & other.mask == 0;
        overlaps.then_some(Self {
            id: (self.id & self.mask) | (other.id & other.mask),
            mask: (self.mask | other.mask) & Self::max_id(self.extended),
            extended: self.extended,
        })
    }
}

impl Frame {
    /// Returns whether the frame matches one of the filters.
    pub fn matches(&self, filters: &[Filter]) -> bool {
        filters.iter().any(|filter| filter.extended == self.extended && (filter.id ^ self.id) & filter.mask == 0)
    }

    /// Returns whether the ID and the length are possible for this kind of frame.
    pub fn is_valid(&self) -> bool {
        let is_fd = matches!(self.kind, FrameKind::Fd | FrameKind::FdBitRateSwitch);
        let length = self.data.len();
        let has_valid_length = length <= 8 || (is_fd && [12, 16, 20, 24, 32, 48, 64].contains(&length));
        has_valid_length && self.id <= Filter::max_id(self.extended)
    }
}

/// Checks the filters of a guest.
pub(super) fn check_filters(filters: &[Filter]) -> Result<(), ErrorCode> {
    let has_valid_ids = || filters.iter().all(|filter| filter.id <= Filter::max_id(filter.extended));
    if filters.len() <= MAX_GUEST_FILTERS && has_valid_ids() { Ok(()) } else { Err(ErrorCode::Invalid) }
}

/// A CAN socket that enforces the container's permissions, and can be closed while guests have handles to it.
pub(super) struct Connection {
    /// `None` only while the connection is dropped.
    socket: Option<Box<dyn Socket>>,
    permissions: Permissions,
    receiver: Mutex<Receiver>,
    /// Admits one waiter, because another would not notice that the first has set `Receiver::pending`.
    waiting: tokio::sync::Mutex<()>,
    /// The result of all operations once the connection is closed.
    closed: watch::Sender<Option<ErrorCode>>,
    pub(super) cause: Cause,
}

struct Receiver {
    /// The intersection of the node's filters and the guest's.
    filters: Vec<Filter>,
    /// A result that has been read from the socket but not yet returned to the guest.
    pending: Option<Result<Frame, ErrorCode>>,
}

impl Connection {
    /// Wraps a socket whose filters are those of `permissions.receive`.
    pub(super) fn new(socket: Box<dyn Socket>, permissions: Permissions) -> Self {
        Self {
            socket: Some(socket),
            receiver: Mutex::new(Receiver { filters: permissions.receive.clone(), pending: None }),
            permissions,
            waiting: tokio::sync::Mutex::new(()),
            closed: watch::Sender::new(None),
            cause: Cause::default(),
        }
    }

    /// Ends all waits, and fails all later operations with `error`.
    pub(super) fn close(&self, error: ErrorCode) {
        self.closed.send_replace(Some(error));
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.borrow().is_some()
    }

    fn receiver(&self) -> MutexGuard<'_, Receiver> {
        self.receiver.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs an operation on the socket unless the connection is closed, and closes it if the interface has gone.
    fn while_open<T>(&self, operation: impl FnOnce(&dyn Socket) -> Result<T, ErrorCode>) -> Result<T, ErrorCode> {
        let closed = *self.closed.borrow();
        let call = || self.cause.collect(|| operation(self.socket.as_deref().ok_or(ErrorCode::Other)?));
        let result = closed.map_or_else(call, Err);
        if matches!(result, Err(ErrorCode::Closed)) {
            self.close(ErrorCode::Closed);
        }
        result
    }

    fn next(&self, receiver: &mut Receiver) -> Result<Option<Frame>, ErrorCode> {
        self.while_open(|socket| {
            loop {
                match receiver.pending.take().map_or_else(|| socket.try_receive(), |pending| pending.map(Some))? {
                    // The frame was queued before the filters changed.
                    Some(frame) if !frame.matches(&receiver.filters) => {}
                    frame => return Ok(frame),
                }
            }
        })
    }

    /// Returns the oldest received frame, without waiting.
    pub(super) fn try_receive(&self) -> Result<Option<Frame>, ErrorCode> {
        self.next(&mut self.receiver())
    }

    fn has_result(&self) -> bool {
        let mut receiver = self.receiver();
        receiver.pending = self.next(&mut receiver).transpose();
        receiver.pending.is_some()
    }

    /// Waits until [`try_receive`](Self::try_receive) would return a frame or an error.
    pub(super) async fn readable(&self) {
        let _waiting = self.waiting.lock().await;
        let mut closed = self.closed.subscribe();
        while let Some(socket) = &self.socket
            && !self.has_result()
        {
            let changed = pin!(socket.changed());
            tokio::select! {
                _ = closed.changed() => {}
                changed = interruptible(changed) => if changed.is_none() { return },
            }
        }
    }

    pub(super) fn try_send(&self, frame: &Frame) -> Result<(), ErrorCode> {
        if !frame.is_valid() {
            return Err(ErrorCode::Invalid);
        }
        if !frame.matches(&self.permissions.send) {
            return Err(ErrorCode::NotAllowed);
        }
        self.while_open(|socket| socket.try_send(frame))
    }

    /// Receives only the permitted frames that also match one of these filters. May block.
    pub(super) fn narrow(&self, filters: &[Filter]) -> Result<(), ErrorCode> {
        let combine = |permitted: Filter| filters.iter().filter_map(move |filter| filter.intersection(&permitted));
        let combined: Vec<Filter> = self.permissions.receive.iter().copied().flat_map(combine).collect();

        self.while_open(|socket| socket.set_filters(&combined))?;
        self.receiver().filters = combined;
        Ok(())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // The last owner can be a guest's handle, and closing a CAN socket waits for the kernel's lock on interfaces.
        if tokio::runtime::Handle::try_current().is_ok() {
            let socket = self.socket.take();
            husk_util::task::detach(move || drop(socket));
        }
    }
}
