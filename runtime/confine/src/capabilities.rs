//! Drops capabilities(7) for good.

use std::io;

use rustix::thread::{self, CapabilitySet};

/// The capabilities that one of Husk's processes may need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// Gives the files of a pod their owner.
    Chown = 0,
    /// Reads and removes the files of all pods.
    DacOverride = 1,
    /// Reads root's files for a command that acts as the agent's user.
    DacReadSearch = 2,
    /// Changes the modes of the files of all pods.
    Fowner = 3,
    /// Keeps the set-group-ID bit of a directory with an `fsGroup`.
    Fsetid = 4,
    /// Runs a guest's file access with the guest's groups.
    Setgid = 6,
    /// Runs a guest's file access as the guest's user.
    Setuid = 7,
    /// Opens host ports below 1024.
    NetBindService = 10,
    /// Sets the bit rate of a CAN bus.
    NetAdmin = 12,
    /// Sets the clock of a board.
    SysTime = 25,
}

/// Removes all other capabilities, and keeps the programs that this process starts from gaining any.
pub(crate) fn keep_only(kept: &[Capability]) -> io::Result<()> {
    let bit = |number: u32| CapabilitySet::from_bits_retain(1 << number);
    let kept: CapabilitySet = kept.iter().map(|capability| bit(*capability as u32)).collect();
    thread::set_no_new_privs(true)?;

    for capability in (0..u64::BITS).map(bit).filter(|capability| !kept.contains(*capability)) {
        // This fails for an unknown number, and without `CAP_SETPCAP`. The flag above is enough by itself.
        let _ = thread::remove_capability_from_bounding_set(capability);
    }

    let mut sets = thread::capabilities(None)?;
    sets.effective &= kept;
    sets.permitted &= kept;
    sets.inheritable &= kept;
    Ok(thread::set_capabilities(None, sets)?)
}
