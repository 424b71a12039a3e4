//! The refusal of Telnet options (RFC 854), for `nc -t`.

const IAC: u8 = 255;
const DONT: u8 = 254;
const DO: u8 = 253;
const WONT: u8 = 252;
const WILL: u8 = 251;

/// The position in a command, which may span several reads.
#[derive(Clone, Copy, Default)]
pub(super) enum Negotiation {
    #[default]
    Data,
    Command,
    /// The next byte is an option, which gets this reply.
    Option(u8),
}

impl Negotiation {
    /// Adds a refusal to `replies` for each option that `received` requests or offers.
    pub(super) fn refuse(&mut self, received: &[u8], replies: &mut Vec<u8>) {
        for byte in received {
            *self = match (*self, *byte) {
                (Self::Data, IAC) => Self::Command,
                (Self::Command, DO) => Self::Option(WONT),
                (Self::Command, WILL) => Self::Option(DONT),
                (Self::Data | Self::Command, _) => Self::Data,
                (Self::Option(reply), option) => {
                    replies.extend([IAC, reply, option]);
                    Self::Data
                }
            };
        }
    }
}
