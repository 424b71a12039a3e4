//! What a node grants each container of what no manifest has a limit for (RES-06).

/// Bounds on each container of a node. Start from `Bounds::default()`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Files, folders, sockets, streams and timers that an instance may hold open at once; to want more ends it.
    pub handles: usize,
    /// Processes that people may run in a container at once. Probes and hooks are not counted: there is one of each at most, and they
    /// must not fail because of who looks around.
    pub execs: usize,
    /// Bytes of arguments and environment of an instance, together.
    pub arguments: usize,
    /// Bytes that the kernel keeps for a socket, in each direction.
    pub socket_buffer: u64,
}

impl Default for Bounds {
    fn default() -> Self {
        // Linux has the same for arguments.
        Self { handles: 4096, execs: 64, arguments: 2 << 20, socket_buffer: 32 << 10 }
    }
}
