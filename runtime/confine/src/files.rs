//! Limits the files that a process can read, write and execute, with landlock(7).

use std::io;
use std::path::PathBuf;

use landlock::{
    ABI, Access as _, AccessFs, CompatLevel, Compatible as _, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _,
    RulesetError, make_bitflags, path_beneath_rules,
};

/// The files that a process keeps. Each path includes everything below it, and one that does not exist is skipped.
#[derive(Default)]
pub(crate) struct Files {
    pub(crate) readable: Vec<PathBuf>,
    pub(crate) writable: Vec<PathBuf>,
    pub(crate) executable: Vec<PathBuf>,
}

impl Files {
    /// Denies access to all other files, and the creation of device files anywhere.
    pub(crate) fn enforce(&self) -> io::Result<()> {
        self.restrict().map_err(|error| match error {
            RulesetError::HandleAccesses(_) => {
                io::Error::other("it needs Linux 5.19 with `landlock` in the parameter `lsm`")
            }
            error => io::Error::other(error),
        })
    }

    fn restrict(&self) -> Result<(), RulesetError> {
        let all = AccessFs::from_all(ABI::V3);
        let read = make_bitflags!(AccessFs::{ReadFile | ReadDir});
        let write = all & !make_bitflags!(AccessFs::{Execute | MakeBlock | MakeChar});

        // Without `Refer`, no file could be moved to another directory.
        let ruleset =
            Ruleset::default().set_compatibility(CompatLevel::HardRequirement).handle_access(AccessFs::Refer)?;
        let ruleset = ruleset.set_compatibility(CompatLevel::BestEffort).handle_access(all)?.create()?;
        ruleset
            .add_rules(path_beneath_rules(&self.readable, read))?
            .add_rules(path_beneath_rules(&self.writable, write))?
            .add_rules(path_beneath_rules(&self.executable, AccessFs::Execute | AccessFs::ReadFile))?
            .restrict_self()
            .map(drop)
    }
}
