//! The messages of version 2. They add to those of [version 1](crate::message), which a node also answers.
//!
//! Each request can be repeated if its response was lost.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Order, net};
use crate::admission::Rejection;
use crate::bundle::BundleError;
use crate::frame::{Frame, MAX_FRAME};

/// The version in the frames of these messages. Other firmware refuses them in version 1.
pub const VERSION: u8 = 2;

/// Decodes the message of a frame of this version.
pub fn read<'a, T: Deserialize<'a>>(frame: Frame<'a>) -> Option<T> {
    Frame { version: crate::frame::VERSION, ..frame }.read().filter(|_| frame.version == VERSION)
}

/// Encodes a message as a frame of this version. Returns `None` if it is too long.
pub fn write<'a>(sequence: u16, message: &impl Serialize, buffer: &'a mut [u8; MAX_FRAME]) -> Option<&'a [u8]> {
    let mut bytes = [0; MAX_FRAME];
    Frame { version: VERSION, sequence, message: postcard::to_slice(message, &mut bytes).ok()? }.write(buffer)
}

/// A request of a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Request<'a> {
    /// Asks for [`Response::Hello`].
    Hello,
    /// Asks for [`Response::Poll`], with the first waiting call whose ID is above `after`.
    Poll { after: u32 },
    /// Asks for [`Response::Pods`].
    Pods,
    /// Asks for [`Response::Instances`].
    Instances,
    /// Erases one sector of an area that is not in use. `offset` is relative to the area.
    Erase { area: Area, offset: u32 },
    /// Writes to an erased part of such an area.
    Write { area: Area, offset: u32, bytes: &'a [u8] },
    /// Carries out an order.
    Order { order: Order, signature: &'a [u8] },
    /// Completes a call. A guest that receives gets `bytes`.
    Answer { call: u32, result: i32, bytes: &'a [u8] },
}

/// A part of the flash that a gateway writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Area {
    /// The place with this index.
    Place(u8),
    /// The staging area of the firmware.
    Firmware,
}

/// A response of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The request has succeeded.
    Done,
    /// The request has changed nothing.
    Refused(Refusal),
    /// The state of the device.
    Hello(Hello),
    /// The news.
    Poll {
        /// See [`Hello::boot`].
        boot: u32,
        /// A number that changes with every pod, event and instance.
        revision: u32,
        /// A call that waits for the gateway.
        call: Option<net::Call>,
    },
    /// The places that are not free.
    Pods(Vec<Resident>),
    /// The running instances that have made a call.
    Instances(Vec<u32>),
}

/// The state of a device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The [ID](super::Identity::id) of the device.
    pub id: [u8; 16],
    /// The key that must sign its orders.
    pub gateway_key: [u8; 32],
    /// Number of its boots.
    pub boot: u32,
    /// Serial of the last order.
    pub serial: u32,
    /// Bytes of the pool that no pod uses.
    pub free_memory: u32,
    /// Version of the firmware.
    pub version: String,
    /// Whether that firmware is on trial, or `None` if the board has no boot loader.
    pub is_on_trial: Option<bool>,
}

/// The content of a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resident {
    /// Index of the place.
    pub place: u8,
    /// Serial of the order that has added the pod.
    pub serial: u32,
    /// The state of the pod.
    pub state: State,
}

impl Resident {
    /// Returns the entry for a place that holds a further sector of the pod before it. A gateway that predates such
    /// pods neither writes to this place nor tries to free it.
    pub const fn continuation(place: u8) -> Self {
        Self { place, serial: 0, state: State::Leaving(0) }
    }
}

/// The state of a pod in a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// It waits for the end of the pod that it replaces.
    Waiting,
    /// It has a record, with this revision.
    Admitted(u16),
    /// It has been removed and is terminating. Its record has this revision.
    Leaving(u16),
    /// It does not run. The board tries again whenever another pod has ended.
    Rejected(Problem),
    /// It has gone, but a fault has left its code in the engine. The place is free after the next reset.
    Unusable,
}

/// The reason why a pod does not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Problem {
    /// The board lacks a resource.
    Resource(Rejection),
    /// Its bundle, or the code in it, is not acceptable.
    Bundle(BundleError),
    /// Its spec is larger than it declares.
    Spec,
    /// The engine cannot load its code.
    Engine,
}

/// The reason why a node refuses a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages document the variants")]
pub enum Refusal {
    #[error("the board does not understand the request: update the gateway or the firmware")]
    NotUnderstood,
    #[error("the board has no identity: flash an image from `husk board image --gateway-key`")]
    NoIdentity,
    #[error("the board has no such pod, call or area")]
    NotFound,
    #[error("that part of the board's flash is in use, or the board is about to restart")]
    Busy,
    #[error("the board's flash cannot be written")]
    Flash,
    #[error("the order is not for this board, or is not signed by the key of its gateway")]
    Signature,
    #[error("the board has already carried out a later order")]
    Replayed,
    #[error("the board refuses the code: {0}")]
    Bundle(BundleError),
}
