//! The functions that a guest on a board may import: part of WASI preview 1, the functions of `guest-sdk/include`, and
//! the mailbox.

/// A host function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`CALLS` names them")]
pub enum Call {
    ArgsSizes,
    Args,
    EnvironSizes,
    Environ,
    Time,
    Write,
    Poll,
    Yield,
    Exit,
    SignalNext,
    SignalWait,
    Ready,
    Send,
    Receive,
    Device(PeripheralCall),
}

/// A host function of `husk:devices`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`CALLS` names them")]
pub enum PeripheralCall {
    Names,
    Open,
    Close,
    GpioGet,
    GpioSet,
    GpioEdge,
    I2cTransaction,
}

const WASI: &str = "wasi_snapshot_preview1";

/// Module and name of WASI's `random_get`, and its type. It is not in [`CALLS`], because [`Call`] is exhaustive.
pub const RANDOM_GET: ((&str, &str), &str) = ((WASI, "random_get"), "ii:i");

/// Module, name and type of each host function. In a type, `i` is an `i32`, `I` is an `i64`, and the results follow the
/// colon.
pub const CALLS: &[(&str, &str, &str, Call)] = &[
    (WASI, "args_sizes_get", "ii:i", Call::ArgsSizes),
    (WASI, "args_get", "ii:i", Call::Args),
    (WASI, "environ_sizes_get", "ii:i", Call::EnvironSizes),
    (WASI, "environ_get", "ii:i", Call::Environ),
    (WASI, "clock_time_get", "iIi:i", Call::Time),
    (WASI, "fd_write", "iiii:i", Call::Write),
    (WASI, "poll_oneoff", "iiii:i", Call::Poll),
    (WASI, "sched_yield", ":i", Call::Yield),
    (WASI, "proc_exit", "i:", Call::Exit),
    ("husk:lifecycle", "signal_next", ":i", Call::SignalNext),
    ("husk:lifecycle", "signal_wait", "I:i", Call::SignalWait),
    ("husk:lifecycle", "ready", "i:", Call::Ready),
    ("husk:mailbox", "message_send", "iiii:i", Call::Send),
    ("husk:mailbox", "message_receive", "iiI:i", Call::Receive),
    ("husk:devices", "names", "ii:i", Call::Device(PeripheralCall::Names)),
    ("husk:devices", "open", "iii:i", Call::Device(PeripheralCall::Open)),
    ("husk:devices", "close", "i:i", Call::Device(PeripheralCall::Close)),
    ("husk:devices", "gpio_get", "i:i", Call::Device(PeripheralCall::GpioGet)),
    ("husk:devices", "gpio_set", "ii:i", Call::Device(PeripheralCall::GpioSet)),
    ("husk:devices", "gpio_edge", "iI:i", Call::Device(PeripheralCall::GpioEdge)),
    ("husk:devices", "i2c_transaction", "iiii:i", Call::Device(PeripheralCall::I2cTransaction)),
];

impl Call {
    /// Returns the host function for an import, and its type.
    pub fn named(module: &str, name: &str) -> Option<(Self, &'static str)> {
        CALLS.iter().find(|call| (call.0, call.1) == (module, name)).map(|call| (call.3, call.2))
    }
}
