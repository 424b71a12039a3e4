//! The interface `wasi:logging/logging`, which writes one line for each message to the instance's stderr.

use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Lift, Linker, WasmStr};
use wasmtime_wasi::cli::WasiCliView as _;
use wasmtime_wasi::p2::StreamError;
use wasmtime_wasi::p2::bindings::cli::stderr::Host as _;

use crate::host::abi::WasiState;
use crate::host::net::Network;

/// The names under which toolchains import the interface.
pub(crate) const NAMES: [&str; 2] = ["wasi:logging/logging@0.1.0-draft", "wasi:logging/logging"];

/// Maximum length of a context in a line, in bytes.
const MAX_CONTEXT: usize = 256;
/// Maximum length of a message in a line, in bytes. The whole line stays below the length at which the log splits it.
const MAX_MESSAGE: usize = 15 * 1024;

/// The context of the warnings and errors that also become events of the pod.
const EVENT_CONTEXT: &str = "husk.dev/event";
/// The reason of those events. A guest cannot choose it, and so cannot imitate the node's events.
const EVENT_REASON: &str = "ContainerWarning";
/// Maximum length of a message in an event, in bytes. With the note about the rest, it fits Kubernetes' 1 KiB.
const MAX_EVENT: usize = 960;

/// Store data from which events can be raised.
pub(crate) trait LoggingView: WasiState {
    /// Returns the pod's network, which limits the rate of all events that a guest can cause.
    fn events(&self) -> &dyn Network;
}

#[derive(Clone, Copy, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
#[allow(dead_code, reason = "the values are transmuted from the guest's numbers")]
enum Level {
    #[component(name = "trace")]
    Trace,
    #[component(name = "debug")]
    Debug,
    #[component(name = "info")]
    Info,
    #[component(name = "warn")]
    Warn,
    #[component(name = "error")]
    Error,
    #[component(name = "critical")]
    Critical,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Self::Trace => "TRACE",
            Self::Debug => "DEBUG",
            Self::Info => "INFO",
            Self::Warn => "WARN",
            Self::Error => "ERROR",
            Self::Critical => "CRITICAL",
        }
    }
}

/// Adds the interface to the component linker.
pub(crate) fn add_to_components<G: LoggingView>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    for name in NAMES {
        linker.instance(name)?.func_wrap_async(
            "log",
            |mut store: StoreContextMut<'_, G>, (level, context, message): (Level, WasmStr, WasmStr)| {
                Box::new(async move {
                    let line = {
                        let context = context.to_str(&store)?;
                        let message = message.to_str(&store)?;
                        raise_event(store.data().events(), level, &context, &message);
                        line(level, &context, &message)
                    };
                    write(store.data_mut(), line).await
                })
            },
        )?;
    }
    Ok(())
}

/// Raises an event if the level and the context request one.
fn raise_event(events: &dyn Network, level: Level, context: &str, message: &str) {
    if context == EVENT_CONTEXT && matches!(level, Level::Warn | Level::Error | Level::Critical) {
        let mut text = String::new();
        push_escaped(&mut text, message.trim_end(), MAX_EVENT);
        events.warn(EVENT_REASON, format_args!("{text}"));
    }
}

/// Writes to stderr, and blocks as the guest's own writes do. The interface cannot report that the reader is gone.
async fn write<G: WasiState>(guest: &mut G, line: String) -> wasmtime::Result<()> {
    let handle = guest.cli().get_stderr()?;
    let mut stderr = guest.ctx().table.delete(handle)?;

    match stderr.blocking_write_and_flush(line.into()).await {
        Err(StreamError::Trap(error)) => Err(error),
        _ => Ok(()),
    }
}

/// Formats a message like the log macros of the SDK, with the context after the level.
fn line(level: Level, context: &str, message: &str) -> String {
    let mut line = format!("{:<5} ", level.name());
    if !context.is_empty() {
        push_escaped(&mut line, context, MAX_CONTEXT);
        line.push_str(": ");
    }

    push_escaped(&mut line, message.strip_suffix('\n').unwrap_or(message), MAX_MESSAGE);
    line.push('\n');
    line
}

/// Appends at most `limit` bytes of text, and a note about the rest. Control characters other than tabs are escaped, so
/// that the text cannot start another line or control a terminal.
fn push_escaped(line: &mut String, text: &str, limit: usize) {
    let end = line.len() + limit;
    for (offset, character) in text.char_indices() {
        let before = line.len();
        match character.is_control() && character != '\t' {
            true => line.extend(character.escape_default()),
            false => line.push(character),
        }

        if line.len() > end {
            line.truncate(before);
            line.push_str(&format!("... ({} more bytes)", text.len() - offset));
            return;
        }
    }
}
