//! Deprecated items that programs written against a release still use.

use husk_core::spec::{PodMeta, PodSpec};

use crate::counts::Counts;
use crate::random::Case;
use crate::{Subject, Violation};

#[doc(hidden)]
#[deprecated(note = "renamed to `Violation`")]
pub type Broken = crate::broken::Violation;

#[doc(hidden)]
#[deprecated(note = "renamed to `check_case`")]
pub fn judge(case: &Case, counts: &mut Counts) -> Result<(), Violation> {
    crate::run::check_case(case, counts)
}

#[doc(hidden)]
#[deprecated(note = "use `husk_core::duration::HumanDuration`")]
pub use husk_core::duration::HumanDuration as Span;

#[doc(hidden)]
#[deprecated(note = "use `husk_core::duration`")]
pub mod span {
    pub use husk_core::duration::HumanDuration as Span;
}

impl Subject {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `from_pods`")]
    pub fn cast(pods: impl IntoIterator<Item = (PodMeta, PodSpec)>) -> Vec<Self> {
        Self::from_pods(pods)
    }
}
