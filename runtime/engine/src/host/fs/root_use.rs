//! Records whether a guest has changed its container's root, which is otherwise reused.

use std::sync::OnceLock;

use rustix::io::Errno;

/// Whether a guest may have changed its root. The first of a change and the container's end settles it.
#[derive(Debug, Default)]
pub(crate) struct RootUse(OnceLock<Fate>);

#[derive(Debug, PartialEq, Eq)]
enum Fate {
    Changed,
    Released,
}

impl RootUse {
    /// Must precede every change. It fails once the root is released, so that an instance which is still being killed
    /// cannot write into the next container's files.
    pub(crate) fn begin_change(&self) -> Result<(), Errno> {
        match self.0.get_or_init(|| Fate::Changed) {
            Fate::Changed => Ok(()),
            Fate::Released => Err(Errno::ROFS),
        }
    }

    /// Forbids further changes, and returns whether the root is unchanged.
    pub(crate) fn try_release(&self) -> bool {
        *self.0.get_or_init(|| Fate::Released) == Fate::Released
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_and_release_exclude_each_other() {
        let changed = RootUse::default();
        assert_eq!(changed.begin_change(), Ok(()));
        assert!(!changed.try_release());

        let released = RootUse::default();
        assert!(released.try_release());
        assert_eq!(released.begin_change(), Err(Errno::ROFS));
    }
}
