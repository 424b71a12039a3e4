//! A client of QEMU's control socket.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use crate::wait::wait_until;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// A connection in the QEMU Machine Protocol.
pub(crate) struct Monitor(BufReader<UnixStream>);

impl Monitor {
    pub(crate) fn connect(socket: &Path) -> Result<Self> {
        let stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;

        let mut monitor = Self(BufReader::new(stream));
        monitor.execute("qmp_capabilities", &json!({}))?;
        Ok(monitor)
    }

    /// Runs a command, and returns its result or QEMU's error.
    pub(crate) fn execute(&mut self, command: &str, arguments: &Value) -> Result<Value> {
        writeln!(self.0.get_mut(), "{}", json!({"execute": command, "arguments": arguments}))?;

        // The greeting and events precede the response.
        for line in (&mut self.0).lines() {
            let message: Value = line?.parse().context("QEMU's monitor sent no JSON")?;
            if let Some(error) = message["error"]["desc"].as_str() {
                bail!("QEMU rejected {command}: {error}");
            }
            if let Some(result) = message.get("return") {
                return Ok(result.clone());
            }
        }
        bail!("QEMU has exited");
    }

    /// Closes the connection of a socket back end, and waits until QEMU no longer reads from it.
    pub(crate) fn disconnect(&mut self, id: &str) -> Result<()> {
        self.execute("yank", &json!({"instances": [{"type": "chardev", "id": id}]}))?;

        wait_until("the end of the connection", || {
            let backends = self.execute("query-chardev", &json!({}))?;
            let backend = backends.as_array().into_iter().flatten().find(|backend| backend["label"] == id);
            let name = backend.and_then(|backend| backend["filename"].as_str()).context("QEMU has no such back end")?;
            Ok(name.starts_with("disconnected:"))
        })
    }
}
