//! Deprecated items that programs written against a release still use.

#[doc(hidden)]
#[deprecated(note = "renamed to `Region`")]
pub type Room = crate::admission::Region;

#[doc(hidden)]
#[deprecated(note = "renamed to `PeripheralCall`")]
pub use crate::call::PeripheralCall as DeviceCall;

#[doc(hidden)]
#[deprecated(note = "renamed to `PodAdmissionState`")]
pub use crate::message::PodAdmissionState as Standing;
