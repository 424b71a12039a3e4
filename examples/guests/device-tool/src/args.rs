//! A cursor over the command-line arguments.

use std::time::Duration;

use guest_support::duration;

pub(crate) struct Args<'a>(std::iter::Peekable<std::slice::Iter<'a, String>>);

impl<'a> Args<'a> {
    pub(crate) fn new(args: &'a [String]) -> Self {
        Self(args.iter().peekable())
    }

    pub(crate) fn next(&mut self) -> Option<&'a str> {
        self.0.next().map(String::as_str)
    }

    /// Consumes and returns the next argument if it satisfies the predicate.
    pub(crate) fn next_if(&mut self, predicate: impl Fn(&str) -> bool) -> Option<&'a str> {
        self.0.next_if(|arg| predicate(arg)).map(String::as_str)
    }

    pub(crate) fn require(&mut self, what: &str) -> Result<&'a str, String> {
        self.next().ok_or_else(|| format!("{what} is missing"))
    }

    /// Parses the next argument as a decimal number, or a hexadecimal one such as `0x48`.
    pub(crate) fn number(&mut self, what: &str) -> Result<u32, String> {
        let arg = self.require(what)?;
        let read = match arg.strip_prefix("0x") {
            Some(digits) => u32::from_str_radix(digits, 16),
            None => arg.parse(),
        };
        read.map_err(|_| format!("'{arg}' is not a valid number: expected {what}"))
    }

    pub(crate) fn time(&mut self) -> Result<Duration, String> {
        duration::parse(self.require("a time")?)
    }
}
