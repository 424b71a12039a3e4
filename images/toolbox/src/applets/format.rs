//! The conversions and escapes of C's `printf`, and the formats of numbers that several applets share.

/// Maximum width and precision, so that a format cannot exhaust memory.
const MAX_WIDTH: u64 = 60_000;

/// A parsed conversion specification, such as `%-08.3d`.
#[derive(Default)]
pub(super) struct Directive {
    is_left_aligned: bool,
    pub(super) is_zero_padded: bool,
    sign: &'static str,
    is_alternate: bool,
    width: usize,
    precision: Option<usize>,
    pub(super) conversion: u8,
}

impl Directive {
    /// Consumes the directive that follows a `%`, including a length modifier of C if `allows_length` is set. `star`
    /// supplies the value of a `*`.
    pub(super) fn parse(
        text: &mut &[u8],
        allows_length: bool,
        star: &mut dyn FnMut() -> i64,
    ) -> Result<Directive, String> {
        let mut directive = Directive::default();
        while let Some(flag) = text.first() {
            match flag {
                b'-' => directive.is_left_aligned = true,
                b'0' => directive.is_zero_padded = true,
                b'+' => directive.sign = "+",
                b' ' if directive.sign.is_empty() => directive.sign = " ",
                b'#' => directive.is_alternate = true,
                // The C locale does not group digits.
                b' ' | b'\'' => {}
                _ => break,
            }
            text.split_off_first();
        }
        let mut number = |text: &mut &[u8]| {
            let value = match text.strip_prefix(b"*") {
                Some(rest) => {
                    *text = rest;
                    star()
                }
                None => i64::from(digits(text, 10, 9)),
            };
            if value.unsigned_abs() > MAX_WIDTH { Err(format!("width {value} exceeds {MAX_WIDTH}")) } else { Ok(value) }
        };
        let width = number(text)?;
        directive.width = width.unsigned_abs() as usize;
        directive.is_left_aligned |= width < 0;
        if let Some(rest) = text.strip_prefix(b".") {
            *text = rest;
            directive.precision = usize::try_from(number(text)?).ok();
        }
        while allows_length && matches!(text.first(), Some(b'l' | b'L' | b'h' | b'z' | b'j')) {
            text.split_off_first();
        }
        directive.conversion = *text.split_off_first().ok_or("invalid format: no conversion after %")?;
        Ok(directive)
    }

    /// Returns the error for a conversion that the applet does not have.
    pub(super) fn unknown(&self) -> String {
        format!("%{}: invalid format", char::from(self.conversion))
    }

    /// Formats a string.
    pub(super) fn text(&self, text: &[u8]) -> Vec<u8> {
        self.pad(&text[..text.len().min(self.precision.unwrap_or(usize::MAX))])
    }

    /// Formats a number for the conversions `diouxX`.
    pub(super) fn integer(&self, value: i64) -> Vec<u8> {
        let alternate = |prefix| if self.is_alternate && value != 0 { prefix } else { "" };
        let (prefix, digits) = match self.conversion {
            b'x' => (alternate("0x"), format!("{value:x}")),
            b'X' => (alternate("0X"), format!("{value:X}")),
            b'o' => (alternate("0"), format!("{value:o}")),
            b'u' => ("", (value as u64).to_string()),
            _ => (if value < 0 { "-" } else { self.sign }, value.unsigned_abs().to_string()),
        };
        let width = self.precision.unwrap_or(0);
        self.number(prefix, &format!("{digits:0>width$}"), self.precision.is_none())
    }

    /// Formats a number for the conversions `eEfFgG`.
    pub(super) fn float(&self, value: f64) -> Vec<u8> {
        let (size, precision) = (value.abs(), self.precision.unwrap_or(6));
        let mut digits = match self.conversion.to_ascii_lowercase() {
            _ if value.is_nan() => "nan".to_owned(),
            _ if value.is_infinite() => "inf".to_owned(),
            b'f' => format!("{size:.precision$}"),
            b'e' => {
                let (mantissa, exponent) = scientific(size, precision);
                format!("{mantissa}e{exponent:+03}")
            }
            _ => self.general(size, precision.max(1)),
        };
        if self.conversion.is_ascii_uppercase() {
            digits.make_ascii_uppercase();
        }
        self.number(if value.is_sign_negative() { "-" } else { self.sign }, &digits, value.is_finite())
    }

    fn general(&self, size: f64, precision: usize) -> String {
        let (mantissa, exponent) = scientific(size, precision - 1);
        let (digits, suffix) = match usize::try_from(precision as i32 - 1 - exponent) {
            Ok(decimals) if exponent >= -4 => (format!("{size:.decimals$}"), String::new()),
            _ => (mantissa, format!("e{exponent:+03}")),
        };
        let trims = digits.contains('.') && !self.is_alternate;
        format!("{}{suffix}", if trims { digits.trim_end_matches('0').trim_end_matches('.') } else { &digits })
    }

    fn number(&self, prefix: &str, digits: &str, allows_zeros: bool) -> Vec<u8> {
        let has_zeros = allows_zeros && self.is_zero_padded && !self.is_left_aligned;
        let width = if has_zeros { self.width.saturating_sub(prefix.len()) } else { 0 };
        self.pad(format!("{prefix}{digits:0>width$}").as_bytes())
    }

    fn pad(&self, body: &[u8]) -> Vec<u8> {
        let fill = &vec![b' '; self.width.saturating_sub(body.len())][..];
        if self.is_left_aligned { [body, fill].concat() } else { [fill, body].concat() }
    }
}

fn scientific(size: f64, precision: usize) -> (String, i32) {
    let text = format!("{size:.precision$e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    (mantissa.to_owned(), exponent.parse().unwrap_or(0))
}

/// Consumes the escape sequence that follows a backslash and returns its byte. An unknown one is not consumed.
pub(super) fn escape(text: &mut &[u8]) -> Option<u8> {
    let (byte, rest) = match *text {
        [b'0'..=b'7', ..] => return Some(digits(text, 8, 3) as u8),
        [b'x', digit, ..] if digit.is_ascii_hexdigit() => {
            text.split_off_first();
            return Some(digits(text, 16, 2) as u8);
        }
        [letter, rest @ ..] => {
            (b"\x07\x08\x1b\x0c\n\r\t\x0b\\"[b"abefnrtv\\".iter().position(|known| known == letter)?], rest)
        }
        [] => return None,
    };
    *text = rest;
    Some(byte)
}

/// Returns the letter that stands for a control character after a backslash.
pub(super) fn escape_letter(byte: u8) -> Option<char> {
    b"abtnvfr".get(usize::from(byte).checked_sub(7)?).copied().map(char::from)
}

/// Consumes up to `max` digits and returns their value.
pub(super) fn digits(text: &mut &[u8], base: u32, max: usize) -> u32 {
    let mut value = 0;
    for _ in 0..max {
        let Some(digit) = text.first().and_then(|byte| char::from(*byte).to_digit(base)) else { break };
        value = value * base + digit;
        text.split_off_first();
    }
    value
}

/// Returns the decimal number at the start of a text and the rest of the text, like `strtod`.
pub(super) fn leading_number(text: &[u8]) -> Option<(f64, &[u8])> {
    let text = text.trim_ascii_start();
    let after_digits = |at: usize| at + text[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let after_sign = |at: usize| at + usize::from(matches!(text.get(at), Some(b'+' | b'-')));
    let mut end = after_digits(after_sign(0));
    if text.get(end) == Some(&b'.') {
        end = after_digits(end + 1);
    }
    if matches!(text.get(end), Some(b'e' | b'E')) && text.get(after_sign(end + 1)).is_some_and(u8::is_ascii_digit) {
        end = after_digits(after_sign(end + 1));
    }
    Some((str::from_utf8(&text[..end]).ok()?.parse().ok()?, &text[end..]))
}

/// Formats a number of bytes like `512`, `4.0K` or `1.5G`.
pub(super) fn human_size(bytes: u64) -> String {
    if bytes < 1024 {
        return bytes.to_string();
    }
    let power = bytes.ilog2() / 10;
    let tenths = ((bytes >> (10 * (power - 1))) * 10 + 512) / 1024;
    format!("{}.{}{}", tenths / 10, tenths % 10, char::from(b" KMGTPE"[power as usize]))
}
