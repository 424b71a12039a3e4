//! Limits on resources that manifests cannot limit (RES-06).

use husk_core::quantity::Quantity;
use husk_engine::{Bounds, LogConfig};

use super::Configuration;

impl Configuration {
    /// Returns the limits for a container's instances.
    pub(super) fn guest_limits(&self) -> Result<Bounds, String> {
        let (husk, default) = (&self.husk, Bounds::default());
        Ok(Bounds {
            handles: husk.guest_open_files.map_or(default.handles, |max| max.get() as usize),
            execs: husk.guest_execs.map_or(default.execs, |max| max.get() as usize),
            arguments: bytes("husk.guestArgumentsSize", &husk.guest_arguments_size, default.arguments)?,
            socket_buffer: bytes("husk.guestSocketBuffer", &husk.guest_socket_buffer, default.socket_buffer)?,
        })
    }

    /// Returns the limits for a container's log.
    pub(super) fn log(&self) -> Result<LogConfig, String> {
        let default = LogConfig::default();
        let max_bytes = bytes("containerLogMaxSize", &self.container_log_max_size, default.max_bytes)?;
        Ok(LogConfig {
            max_bytes,
            // Keep the default ratio of bytes to lines.
            max_lines: max_bytes / (default.max_bytes / default.max_lines),
            max_line: default.max_line.min(max_bytes),
            rate: bytes("husk.containerLogRate", &self.husk.container_log_rate, default.rate)?,
        })
    }

    /// Returns `containerLogMaxSize` in bytes.
    pub fn log_bytes(&self) -> u64 {
        // Validated when the configuration was parsed.
        self.log().unwrap_or_default().max_bytes as u64
    }

    /// Returns `husk.writesPerDay` in bytes.
    pub(crate) fn writes_per_day(&self) -> Result<Option<u64>, String> {
        let Some(text) = &self.husk.writes_per_day else { return Ok(None) };
        match Quantity::parse(text).ok().and_then(|quantity| u64::try_from(quantity.value()).ok()) {
            Some(bytes) if (1 << 20..=1 << 50).contains(&bytes) => Ok(Some(bytes)),
            _ => Err(format!("husk.writesPerDay: {text} must be a quantity from 1Mi to 1Pi")),
        }
    }
}

/// Parses the size in a configuration field, which must be from 4Ki to 1Gi. Returns `default` if the field is unset.
fn bytes<N: TryFrom<i64>>(field: &str, text: &Option<String>, default: N) -> Result<N, String> {
    let Some(text) = text else { return Ok(default) };
    let bytes = Quantity::parse(text).map_err(|error| format!("{field}: {error}"))?.value();
    let fitting = N::try_from(bytes).ok().filter(|_| (4 << 10..=1 << 30).contains(&bytes));
    fitting.ok_or_else(|| format!("{field}: {text} must be from 4Ki to 1Gi"))
}
