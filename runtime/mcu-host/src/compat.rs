//! Deprecated items that programs written against a release still use.

use anyhow::Result;
use husk_mcu_wire::message::Request;

use crate::Link;

impl Link {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `send`")]
    pub fn order(&mut self, request: Request<'_>) -> Result<()> {
        self.send(request)
    }
}
