//! Drops capabilities(7) for good.

use std::io;

use crate::check;

/// `_LINUX_CAPABILITY_VERSION_3`, in which each set has two words.
const VERSION: u32 = 0x2008_0522;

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
    let mask = kept.iter().fold(0_u32, |mask, capability| mask | (1 << *capability as u32));
    // SAFETY: this operation takes no pointer.
    check(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_usize, 0_usize, 0_usize, 0_usize) })?;

    for number in (0..64_usize).filter(|number| u64::from(mask) & (1 << number) == 0) {
        // This fails for an unknown number, and without `CAP_SETPCAP`. The flag above is enough by itself.
        // SAFETY: this operation takes no pointer.
        unsafe { libc::prctl(libc::PR_CAPBSET_DROP, number, 0_usize, 0_usize, 0_usize) };
    }

    let mut header = [VERSION, 0];
    // The effective, permitted and inheritable sets, and then their upper words.
    let mut sets = [0_u32; 6];
    // SAFETY: both arrays have the layout that the kernel expects for this version.
    check(unsafe { libc::syscall(libc::SYS_capget, header.as_mut_ptr(), sets.as_mut_ptr()) })?;
    let sets = [sets[0] & mask, sets[1] & mask, sets[2] & mask, 0, 0, 0];
    // SAFETY: as above.
    check(unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()) })
}
