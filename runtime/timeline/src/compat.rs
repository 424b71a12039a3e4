//! Deprecated items that programs written against a release still use.

use crate::Interruption;

impl Interruption {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `description`")]
    pub const fn words(self) -> &'static str {
        self.description()
    }
}
