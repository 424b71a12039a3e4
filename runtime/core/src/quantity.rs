//! Kubernetes quantities (RES-01): `100m`, `0.1`, `1Gi`, `129e6`.
//!
//! A quantity is an exact number of billionths, together with the notation in which it is printed. Smaller fractions
//! are rounded away from zero, so that a non-zero request never becomes zero.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;
use core::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An exact amount. Compares by amount: `1` equals `1000m`.
#[derive(Clone, Debug, Default)]
pub struct Quantity {
    nanos: i128,
    notation: Notation,
    /// Whether the value was too long for upstream's 64-bit representation; see [`Quantity::scaled`].
    wide: bool,
    /// The original text, if it is in a form that is printed unchanged.
    original_text: Option<Box<str>>,
}

/// How a quantity is printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Notation {
    /// `1500m`, `12M`.
    #[default]
    Decimal,
    /// `12e6`.
    Exponent,
    /// `12Mi`.
    Binary,
}

/// The reason why a string is not a valid quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuantityError {
    /// Not a number with an optional suffix.
    Malformed,
    /// An unknown suffix.
    UnknownSuffix,
    /// A number that is too large to represent.
    OutOfRange,
}

const NANO: i128 = 1_000_000_000;
const BINARY_MAX: i128 = i64::MAX as i128 * NANO;
/// Digits that always fit upstream's 64-bit representation.
const SHORT_DIGITS: usize = 18;

impl Quantity {
    /// The zero quantity.
    pub const ZERO: Self = Self { nanos: 0, notation: Notation::Decimal, wide: false, original_text: None };

    /// Creates a quantity from a whole number.
    pub const fn new(value: i64, notation: Notation) -> Self {
        Self { nanos: value as i128 * NANO, notation, wide: false, original_text: None }
    }

    /// Creates a quantity from a number of thousandths.
    pub const fn from_milli(milli: i64) -> Self {
        Self { nanos: milli as i128 * 1_000_000, notation: Notation::Decimal, wide: false, original_text: None }
    }

    /// Parses a quantity.
    ///
    /// # Errors
    /// Fails if the text is malformed, has an unknown suffix or is out of range.
    pub fn parse(text: &str) -> Result<Self, QuantityError> {
        let parts = Parts::split(text)?;
        let (base, exponent) = parts.suffix()?;
        let kept_short = parts.is_short(base, exponent);
        if !parts.has_digits && !kept_short {
            return Err(QuantityError::Malformed);
        }
        let nanos = match base {
            Notation::Binary => parts.binary_nanos(exponent)?,
            Notation::Decimal | Notation::Exponent => parts.decimal_nanos(exponent)?,
        };
        let below_one = !kept_short && nanos > 0 && nanos < NANO;
        let notation = if base == Notation::Binary && below_one { Notation::Decimal } else { base };
        let wide = !kept_short && nanos != BINARY_MAX;
        let typed = (kept_short && parts.is_plain(base, exponent)).then(|| text.into());
        Ok(Self { nanos: if parts.negative { -nanos } else { nanos }, notation, wide, original_text: typed })
    }

    /// Returns the amount in whole units, rounded away from zero and clamped to 64 bits.
    pub fn value(&self) -> i64 {
        self.scaled(1).unwrap_or_else(|| self.saturated_value())
    }

    /// Returns the amount in thousandths, rounded away from zero and clamped to 64 bits.
    pub fn milli_value(&self) -> i64 {
        self.scaled(1000).unwrap_or_else(|| self.saturated_value())
    }

    /// Returns the amount times `parts` (1 for units, 1000 for thousandths), rounded away from zero, or `None` if that
    /// exceeds 64 bits.
    ///
    /// A negative amount written with too many digits or with a fraction of a binary unit reproduces upstream's
    /// incorrect result. Resources cannot be negative, so no decision depends on it.
    pub fn scaled(&self, parts: i64) -> Option<i64> {
        let divisor = NANO / i128::from(parts);
        let exact = i64::try_from(div_away_from_zero(self.nanos, divisor)).ok()?;
        if self.nanos >= 0 || !self.wide {
            return Some(exact);
        }
        let (wrapped, divisor) = (self.nanos as i64, i64::try_from(divisor).ok()?);
        Some(wrapped / divisor + i64::from(wrapped % divisor != 0))
    }

    /// Returns the quantity rounded away from zero to whole thousandths.
    pub fn in_milli(&self) -> Self {
        const MICRO: i128 = NANO / 1000;
        let nanos = div_away_from_zero(self.nanos, MICRO) * MICRO;
        let typed = self.original_text.clone().filter(|_| nanos == self.nanos);
        Self { nanos, original_text: typed, ..*self }
    }

    /// Returns the exact amount in billionths.
    pub const fn nanos(&self) -> i128 {
        self.nanos
    }

    /// Returns true if the amount is zero.
    pub const fn is_zero(&self) -> bool {
        self.nanos == 0
    }

    /// Returns true if the amount is negative.
    pub const fn is_negative(&self) -> bool {
        self.nanos < 0
    }

    /// Returns -1, 0 or 1, according to the sign.
    pub const fn signum(&self) -> i32 {
        self.nanos.signum() as i32
    }

    /// Returns the sum, in the notation of `self` unless `self` is zero, or `None` on overflow.
    pub fn checked_add(&self, other: &Self) -> Option<Self> {
        Some(self.with_nanos(self.nanos.checked_add(other.nanos)?, other))
    }

    /// Returns the difference, in the notation of `self` unless `self` is zero, or `None` on overflow.
    pub fn checked_sub(&self, other: &Self) -> Option<Self> {
        Some(self.with_nanos(self.nanos.checked_sub(other.nanos)?, other))
    }

    /// Adds `other`, saturating on overflow.
    pub fn add_saturating(&mut self, other: &Self) {
        *self = self.with_nanos(self.nanos.saturating_add(other.nanos), other);
    }

    fn with_nanos(&self, nanos: i128, other: &Self) -> Self {
        let notation = if self.is_zero() { other.notation } else { self.notation };
        // Keep the range symmetric, so that every printed value can be parsed again.
        Self { nanos: nanos.max(-i128::MAX), notation, wide: self.wide || other.wide, original_text: None }
    }

    fn saturated_value(&self) -> i64 {
        if self.is_negative() { i64::MIN } else { i64::MAX }
    }

    fn fmt_decimal(&self, f: &mut fmt::Formatter<'_>, notation: Notation) -> fmt::Result {
        let (mut digits, mut exponent) = (self.nanos, -9);
        while digits % 10 == 0 {
            digits /= 10;
            exponent += 1;
        }
        // Suffixes come in steps of a thousand and end at E.
        let mut zeros = 0;
        while exponent % 3 != 0 || (notation == Notation::Decimal && exponent > 18) {
            zeros += 1;
            exponent -= 1;
        }
        write!(f, "{digits}{:0<zeros$}", "")?;
        match notation {
            Notation::Exponent if exponent != 0 => write!(f, "e{exponent}"),
            Notation::Exponent => Ok(()),
            _ => f.write_str(DECIMAL_SUFFIXES.iter().find(|(_, e)| *e == exponent).map_or("", |(suffix, _)| suffix)),
        }
    }

    fn fmt_binary(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut whole, mut exponent) = (self.nanos / NANO, 0);
        while whole % 1024 == 0 && exponent < 60 {
            whole /= 1024;
            exponent += 10;
        }
        let suffix = BINARY_SUFFIXES.iter().find(|(_, e)| *e == exponent).map_or("", |(suffix, _)| suffix);
        write!(f, "{whole}{suffix}")
    }
}

impl fmt::Display for Quantity {
    /// Prints the canonical form, with the largest suffix that leaves a whole number. Short forms are printed as they
    /// were written.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(typed) = &self.original_text {
            return f.write_str(typed);
        }
        if self.is_zero() {
            return f.write_str("0");
        }
        match self.notation {
            // Values with a binary suffix are parsed only up to 64 bits.
            Notation::Binary
                if !(1024 * NANO..=BINARY_MAX).contains(&self.nanos.saturating_abs()) || self.nanos % NANO != 0 =>
            {
                self.fmt_decimal(f, Notation::Decimal)
            }
            Notation::Binary => self.fmt_binary(f),
            notation => self.fmt_decimal(f, notation),
        }
    }
}

impl FromStr for Quantity {
    type Err = QuantityError;

    fn from_str(text: &str) -> Result<Self, QuantityError> {
        Self::parse(text)
    }
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        self.nanos == other.nanos
    }
}

impl Eq for Quantity {}

impl PartialOrd for Quantity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Quantity {
    fn cmp(&self, other: &Self) -> Ordering {
        self.nanos.cmp(&other.nanos)
    }
}

impl Serialize for Quantity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for Quantity {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::parse(&text).map_err(D::Error::custom)
    }
}

impl fmt::Display for QuantityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Malformed => "not a quantity: write a number and at most one suffix, as in 100m, 1.5Gi or 12e6",
            Self::UnknownSuffix => "unknown suffix: use one of n, u, m, k, M, G, T, P, E, Ki, Mi, Gi, Ti, Pi, Ei",
            Self::OutOfRange => "too large: no amount may need more than 64 bits",
        })
    }
}

impl core::error::Error for QuantityError {}

const DECIMAL_SUFFIXES: [(&str, i32); 10] =
    [("n", -9), ("u", -6), ("m", -3), ("", 0), ("k", 3), ("M", 6), ("G", 9), ("T", 12), ("P", 15), ("E", 18)];
const BINARY_SUFFIXES: [(&str, i32); 6] = [("Ki", 10), ("Mi", 20), ("Gi", 30), ("Ti", 40), ("Pi", 50), ("Ei", 60)];

/// The components of a quantity string.
struct Parts<'a> {
    negative: bool,
    /// Digits before the point, without leading zeros.
    whole: &'a str,
    /// Digits after the point.
    fraction: &'a str,
    suffix: &'a str,
    /// Whether there is any digit. Short forms need none: `Ki` is 0.
    has_digits: bool,
}

impl<'a> Parts<'a> {
    fn split(text: &'a str) -> Result<Self, QuantityError> {
        if text.is_empty() {
            return Err(QuantityError::Malformed);
        }
        let negative = text.starts_with('-');
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (whole, rest) = take_digits(unsigned);
        let (fraction, suffix) = rest.strip_prefix('.').map_or(("", rest), take_digits);
        let has_digits = !(whole.is_empty() && fraction.is_empty());
        Ok(Self { negative, whole: whole.trim_start_matches('0'), fraction, suffix, has_digits })
    }

    /// Returns the notation and the exponent, which is to base 2 for [`Notation::Binary`] and to base 10 otherwise.
    fn suffix(&self) -> Result<(Notation, i32), QuantityError> {
        let lookup = |table: &[(&str, i32)]| table.iter().find(|(name, _)| *name == self.suffix).map(|(_, e)| *e);
        if let Some(exponent) = lookup(&DECIMAL_SUFFIXES) {
            return Ok((Notation::Decimal, exponent));
        }
        if let Some(exponent) = lookup(&BINARY_SUFFIXES) {
            return Ok((Notation::Binary, exponent));
        }
        match self.suffix.strip_prefix(['e', 'E']) {
            // Upstream also parses 64 bits and truncates to 32.
            Some(exponent) => {
                exponent.parse().map(|e: i64| (Notation::Exponent, e as i32)).map_err(|_| QuantityError::Malformed)
            }
            None => Err(QuantityError::UnknownSuffix),
        }
    }

    fn digits(&self) -> impl Iterator<Item = u8> {
        self.whole.bytes().chain(self.fraction.bytes()).map(|digit| digit - b'0')
    }

    fn decimal_nanos(&self, exponent: i32) -> Result<i128, QuantityError> {
        let (mut nanos, mut has_remainder) = (0_i128, false);
        let mut place = i64::from(exponent) + self.whole.len() as i64 - 1;
        for digit in self.digits() {
            if place >= -9 {
                let shifted = nanos.checked_mul(10).and_then(|n| n.checked_add(i128::from(digit)));
                nanos = shifted.ok_or(QuantityError::OutOfRange)?;
            } else {
                has_remainder |= digit != 0;
            }
            place -= 1;
        }
        while nanos != 0 && place >= -9 {
            nanos = nanos.checked_mul(10).ok_or(QuantityError::OutOfRange)?;
            place -= 1;
        }
        nanos.checked_add(i128::from(has_remainder)).ok_or(QuantityError::OutOfRange)
    }

    /// Returns the value in billionths, capped at the largest 64-bit number. Upstream caps only binary suffixes.
    fn binary_nanos(&self, exponent: i32) -> Result<i128, QuantityError> {
        let mut whole = 0_i128;
        for digit in self.whole.bytes() {
            whole = whole.saturating_mul(10).saturating_add(i128::from(digit - b'0'));
        }
        let factor = 1_i128 << exponent;
        let fraction_nanos = self.binary_fraction_nanos(exponent);
        let nanos = whole.saturating_mul(factor).saturating_mul(NANO).saturating_add(fraction_nanos);
        Ok(nanos.min(BINARY_MAX))
    }

    /// Returns the fractional part times 2 to the power of `exponent`, in billionths, rounded up.
    fn binary_fraction_nanos(&self, exponent: i32) -> i128 {
        let mut digits: Vec<u8> = self.fraction.bytes().map(|digit| digit - b'0').collect();
        let mut nanos = 0_i128;
        for _ in 0..exponent {
            let mut carry = 0;
            for digit in digits.iter_mut().rev() {
                (*digit, carry) = ((*digit * 2 + carry) % 10, (*digit * 2 + carry) / 10);
            }
            nanos = nanos * 2 + i128::from(carry);
        }
        for place in 0..9 {
            nanos = nanos * 10 + i128::from(digits.get(place).copied().unwrap_or_default());
        }
        nanos + i128::from(digits.iter().skip(9).any(|digit| *digit != 0))
    }

    /// Returns true if upstream would store the value as a 64-bit number.
    fn is_short(&self, notation: Notation, exponent: i32) -> bool {
        let (whole, fraction) = (self.whole.len().max(1), self.fraction.len());
        match notation {
            Notation::Binary => fraction == 0 && whole as i64 <= i64::from(14 - exponent * 3 / 10),
            _ => whole + fraction <= SHORT_DIGITS && i64::from(exponent) - fraction as i64 >= -9,
        }
    }

    /// Returns true if a short value is in a form that is printed as written.
    fn is_plain(&self, notation: Notation, exponent: i32) -> bool {
        if self.whole.is_empty() {
            return false;
        }
        match notation {
            Notation::Binary => self.whole.parse::<u64>().is_ok_and(|number| number % 8 != 0),
            Notation::Decimal | Notation::Exponent => {
                let steps_of_thousand = (i64::from(exponent) - self.fraction.len() as i64) % 3 == 0;
                let zeros_at_end = self.digits().fold(0, |zeros, digit| if digit == 0 { zeros + 1 } else { 0 });
                steps_of_thousand && zeros_at_end < 3
            }
        }
    }
}

fn take_digits(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    text.split_at(end)
}

fn div_away_from_zero(number: i128, divisor: i128) -> i128 {
    number / divisor + i128::from(number % divisor != 0) * number.signum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(text: &str) -> String {
        Quantity::parse(text).unwrap().to_string()
    }

    #[test]
    fn equivalent_spellings_are_equal() {
        let amount = Quantity::parse("0.1").unwrap();
        assert_eq!(amount, Quantity::parse("100m").unwrap());
        assert_eq!(amount.milli_value(), 100);
        assert_eq!(amount.value(), 1, "rounded up");
        assert_eq!(Quantity::parse("129e6").unwrap(), Quantity::parse("129M").unwrap());
        assert_eq!(Quantity::parse("123Mi").unwrap().value(), 128_974_848);
    }

    #[test]
    fn prints_largest_suffix_with_whole_number() {
        for (typed, canonical) in
            [("1024Mi", "1Gi"), ("1.5Gi", "1536Mi"), ("0.5", "500m"), ("1000k", "1M"), ("1.25e3", "1250")]
        {
            assert_eq!(printed(typed), canonical);
        }
    }

    #[test]
    fn plain_short_forms_are_printed_as_typed() {
        for typed in ["+1m", "00012", "1e3", "128974848", "5.k"] {
            assert_eq!(printed(typed), typed);
        }
    }

    /// `ParseQuantity`: a binary number is kept as typed unless it is a multiple of eight.
    #[test]
    fn binary_multiples_of_eight_are_canonicalized() {
        for (typed, canonical) in [
            ("0.000000000000000000001Ei", "1152922n"),
            ("+8Ki", "8Ki"),
            ("0016Mi", "16Mi"),
            ("24.Gi", "24Gi"),
            ("+9Ki", "+9Ki"),
            ("Ti", "0"),
        ] {
            assert_eq!(printed(typed), canonical);
        }
    }

    /// `RoundUp`: the notation is preserved.
    #[test]
    fn thousandths_round_away_from_zero() {
        let table = [("0.0005", "1m"), ("-500u", "-1m"), ("1.0005e0", "1001e-3"), ("+5", "+5"), ("10P", "10P")];
        for (typed, rounded) in table {
            assert_eq!(Quantity::parse(typed).unwrap().in_milli().to_string(), rounded, "{typed}");
        }
    }

    #[test]
    fn malformed_quantities_are_rejected() {
        for bad in ["", " 1", "1 Ki", "--1", "1..5", "1,5", "1K", "1mm", "1e", "1e1.5", "0x10", "Pi", ".Ei", "-e-20"] {
            assert!(Quantity::parse(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn extreme_amounts_round_trip() {
        let largest = "170141183460469231731687303715884105727n";
        assert_eq!(printed(largest), largest);
        assert_eq!(Quantity::parse(&largest.replace('n', ".5n")), Err(QuantityError::OutOfRange));
        // With all digits in use, the zeros needed to reach a multiple of three would overflow the integer.
        assert_eq!(printed("17014118346046923173168730371e0"), "17014118346046923173168730371");
        assert_eq!(printed("170141183460469231731687303710e0"), "170141183460469231731687303710");
        for (amount, other) in
            [(largest, largest), ("-1e28", "-1.7e29"), ("9223372036854775807Ki", "8Ei"), ("-8Ei", "-8Ei")]
        {
            let mut sum = Quantity::parse(amount).unwrap();
            for _ in 0..3 {
                sum.add_saturating(&Quantity::parse(other).unwrap());
                assert_eq!(Quantity::parse(&sum.to_string()), Ok(sum.clone()), "{sum}");
            }
        }
    }

    #[test]
    fn sum_keeps_notation_of_first_nonzero_operand() {
        let sum = |a, b| Quantity::parse(a).unwrap().checked_add(&Quantity::parse(b).unwrap()).unwrap().to_string();
        assert_eq!(sum("1Gi", "1M"), "1074741824");
        assert_eq!(sum("0", "1Gi"), "1Gi");
        assert_eq!(sum("100m", "900m"), "1");
    }
}
