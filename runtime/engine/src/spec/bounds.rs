//! Per-container limits on resources that a pod spec cannot limit (RES-06).

/// Limits that apply to each container on a node. Start from `Bounds::default()`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Maximum number of files, directories, sockets, streams and timers that an instance may have open. Exceeding it
    /// terminates the instance.
    pub handles: usize,
    /// Maximum number of concurrent exec sessions in a container. Probes and hooks are exempt: at most one of each runs
    /// at a time, and users' sessions must not make them fail.
    pub execs: usize,
    /// Maximum combined size of an instance's arguments and environment, in bytes.
    pub arguments: usize,
    /// Initial size of a socket's kernel buffer in each direction, in bytes. TCP buffers grow on long links.
    pub socket_buffer: u64,
}

impl Default for Bounds {
    fn default() -> Self {
        // The argument limit matches Linux's.
        Self { handles: 8192, execs: 64, arguments: 2 << 20, socket_buffer: 32 << 10 }
    }
}
