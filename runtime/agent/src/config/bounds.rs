//! Per-container limits on resources that manifests cannot limit (RES-06).

use husk_core::quantity::Quantity;
use husk_engine::{Bounds, LogConfig};

use super::AgentConfiguration;

impl AgentConfiguration {
    /// Returns the limits for a container's instances.
    pub(super) fn bounds(&self) -> Result<Bounds, String> {
        let (own, usual) = (&self.husk, Bounds::default());
        Ok(Bounds {
            handles: own.guest_open_files.map_or(usual.handles, |most| most.get() as usize),
            execs: own.guest_execs.map_or(usual.execs, |most| most.get() as usize),
            arguments: bytes("husk.guestArgumentsSize", &own.guest_arguments_size, usual.arguments)?,
            socket_buffer: bytes("husk.guestSocketBuffer", &own.guest_socket_buffer, usual.socket_buffer)?,
        })
    }

    /// Returns the limits for a container's log.
    pub(super) fn log(&self) -> Result<LogConfig, String> {
        let usual = LogConfig::default();
        let max_bytes = bytes("containerLogMaxSize", &self.container_log_max_size, usual.max_bytes)?;
        Ok(LogConfig {
            max_bytes,
            max_lines: max_bytes / (usual.max_bytes / usual.max_lines),
            max_line: usual.max_line.min(max_bytes),
            rate: bytes("husk.containerLogRate", &self.husk.container_log_rate, usual.rate)?,
        })
    }
}

fn bytes<N: TryFrom<i64>>(field: &str, text: &Option<String>, usual: N) -> Result<N, String> {
    let Some(text) = text else { return Ok(usual) };
    let bytes = Quantity::parse(text).map_err(|error| format!("{field}: {error}"))?.value();
    let fitting = N::try_from(bytes).ok().filter(|_| (4 << 10..=1 << 30).contains(&bytes));
    fitting.ok_or_else(|| format!("{field}: {text} must be from 4Ki to 1Gi"))
}
