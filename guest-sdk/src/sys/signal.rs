//! The signals that every backend can return.

use core::fmt;

/// A signal. The discriminants are the Linux signal numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Signal {
    /// Hangup. By convention, a request to reload the configuration.
    Hup = 1,
    /// Interrupt from the keyboard.
    Int = 2,
    /// Quit. nginx uses it for graceful shutdown.
    Quit = 3,
    /// User-defined signal 1.
    Usr1 = 10,
    /// User-defined signal 2.
    Usr2 = 12,
    /// Termination request. Sent when the pod is deleted, unless `stopSignal` specifies another signal.
    Term = 15,
    /// Window size change. Apache httpd uses it for graceful shutdown.
    Winch = 28,
}

impl Signal {
    /// All signals, in numerical order.
    pub const ALL: [Signal; 7] =
        [Signal::Hup, Signal::Int, Signal::Quit, Signal::Usr1, Signal::Usr2, Signal::Term, Signal::Winch];

    /// Returns the signal with the given Linux number, or `None` if it is not supported.
    pub fn from_number(number: i32) -> Option<Signal> {
        Signal::ALL.into_iter().find(|signal| signal.number() == number)
    }

    /// Returns the signal with the given name. The name is case-insensitive, and the `SIG` prefix is optional.
    pub fn from_name(name: &str) -> Option<Signal> {
        let name = name.to_ascii_uppercase();
        let short = name.strip_prefix("SIG").unwrap_or(&name);
        Signal::ALL.into_iter().find(|signal| signal.name() == short)
    }

    /// Returns the Linux signal number.
    pub fn number(self) -> i32 {
        i32::from(self as u8)
    }

    /// Returns the name without the `SIG` prefix.
    pub fn name(self) -> &'static str {
        match self {
            Signal::Hup => "HUP",
            Signal::Int => "INT",
            Signal::Quit => "QUIT",
            Signal::Usr1 => "USR1",
            Signal::Usr2 => "USR2",
            Signal::Term => "TERM",
            Signal::Winch => "WINCH",
        }
    }

    /// Returns the exit code of a process terminated by this signal: 128 plus the signal number.
    pub fn exit_code(self) -> i32 {
        128 + self.number()
    }

    /// Returns `true` for the stop signals, which ask the program to exit: SIGTERM, SIGINT and SIGQUIT.
    pub fn is_stop(self) -> bool {
        matches!(self, Signal::Term | Signal::Int | Signal::Quit)
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SIG{}", self.name())
    }
}
