//! Errors of the rewrite.

use std::fmt;

/// Error returned when a binary cannot be rewritten.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The binary is invalid, or uses a proposal that cannot be metered, such as stack switching.
    #[error("the module is invalid or uses a proposal that cannot be metered: {0}")]
    Invalid(#[from] wasmparser::BinaryReaderError),
    /// The binary is valid, but the result would exceed a limit of the validator.
    #[error(
        "the module has no room for fuel metering: it would exceed the limit of {} {}; make it smaller",
        .0.maximum(),
        .0
    )]
    TooLarge(Limit),
    /// Components may pass data to each other, and a `realloc` function cannot be traced to its code.
    #[error(
        "the component's calls cannot be metered: a `realloc` function is imported or re-exported; \
         define it in a core module of the component that uses it"
    )]
    UnknownAllocator,
    /// Components may pass data to each other, and a function's result is too large to be copied for a fixed cost.
    #[error("the component's calls cannot be metered: a function's result has too many fields; return a list instead")]
    ResultTooLarge,
    /// A constant expression creates an array whose length is large or computed.
    #[error("the module's initialisation cannot be metered: it creates a long array; create it in a start function")]
    CostlyInitializer,
}

/// A limit on the size of a binary. All but [`Nesting`](Self::Nesting) are those of `wasmparser`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// Parameters and locals of a function.
    Locals,
    /// Bytes of a function's body.
    FunctionSize,
    /// Functions of a module.
    Functions,
    /// Types of a module.
    Types,
    /// Globals of a module.
    Globals,
    /// Tables of a module.
    Tables,
    /// Bytes of a module or component.
    BinarySize,
    /// Depth of nested components.
    Nesting,
}

impl Limit {
    /// Returns the largest value that is allowed.
    #[must_use]
    pub fn maximum(self) -> usize {
        match self {
            Self::Locals => 50_000,
            Self::FunctionSize => 7_654_321,
            Self::Functions | Self::Types | Self::Globals => 1_000_000,
            Self::Tables => 100,
            Self::BinarySize => 1 << 30,
            Self::Nesting => 1000,
        }
    }

    /// Fails if `value` exceeds the limit.
    pub(crate) fn check(self, value: usize) -> Result<(), Error> {
        if value > self.maximum() { Err(Error::TooLarge(self)) } else { Ok(()) }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Locals => "locals per function",
            Self::FunctionSize => "bytes per function",
            Self::Functions => "functions",
            Self::Types => "types",
            Self::Globals => "globals",
            Self::Tables => "tables",
            Self::BinarySize => "bytes",
            Self::Nesting => "nested components",
        })
    }
}
