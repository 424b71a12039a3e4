//! Pulley's integer and float registers, and the C variables that stand for them.

use std::fmt;
use std::ops::{BitAnd, BitOr, BitOrAssign, Sub};

/// Number of registers of one kind.
const COUNT: u8 = 32;

/// An integer or a float register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reg(u8);

impl Reg {
    pub(crate) const SP: Self = Self(30);

    pub(crate) const fn x(number: u8) -> Self {
        Self(number)
    }

    pub(crate) const fn f(number: u8) -> Self {
        Self(COUNT + number)
    }

    pub(crate) fn number(self) -> u8 {
        self.0 % COUNT
    }

    pub(crate) fn is_float(self) -> bool {
        self.0 >= COUNT
    }

    /// Returns the low word of an integer register, or a float register as an `f32`.
    pub(crate) fn narrow(self) -> Part {
        Part(2 * self.0)
    }

    /// Returns the high word of an integer register, or a float register as an `f64`.
    pub(crate) fn wide(self) -> Part {
        Part(2 * self.0 + 1)
    }

    pub(crate) fn both(self) -> Parts {
        Parts::from(self.narrow()) | self.wide().into()
    }

    /// Returns the parts that hold a value of this many bits.
    pub(crate) fn value(self, bits: u8) -> Parts {
        match bits {
            64 if self.is_float() => self.wide().into(),
            64 => self.both(),
            _ => self.narrow().into(),
        }
    }
}

/// One C variable. It is displayed as its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part(u8);

impl Part {
    pub(crate) fn reg(self) -> Reg {
        Reg(self.0 / 2)
    }

    /// Returns the same part of another register.
    pub(crate) fn of(self, reg: Reg) -> Self {
        Self(2 * reg.0 + self.0 % 2)
    }

    fn kind(self) -> usize {
        2 * usize::from(self.reg().is_float()) + usize::from(self.0 % 2)
    }

    pub(crate) fn c_type(self) -> &'static str {
        ["u32", "u32", "f32", "f64"][self.kind()]
    }

    /// Returns the member of `Value` in `runtime.h`.
    pub(crate) fn member(self) -> &'static str {
        ["low", "high", "single", "real"][self.kind()]
    }

    /// Returns the place through which it is an argument or a result.
    pub(crate) fn in_state(self) -> String {
        format!("s->{}[{}].{}", if self.reg().is_float() { 'f' } else { 'x' }, self.reg().number(), self.member())
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", ['x', 'h', 's', 'd'][self.kind()], self.reg().number())
    }
}

/// A set of variables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Parts(u128);

impl Parts {
    pub(crate) const ALL: Self = Self(u128::MAX);
    /// `x16` to `x29`, which a call preserves.
    pub(crate) const SAVED: Self = Self((1 << 60) - (1 << 32));

    pub(crate) fn has(self, part: Part) -> bool {
        self.0 >> part.0 & 1 == 1
    }

    pub(crate) fn includes(self, other: Self) -> bool {
        other - self == Self::default()
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self & other != Self::default()
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Part> {
        let rests = std::iter::successors(Some(self.0), |rest| Some(rest & rest.wrapping_sub(1)));
        rests.take_while(|rest| *rest != 0).map(|rest| Part(rest.trailing_zeros() as u8))
    }

    /// Returns how many registers of each kind a transfer of these parts copies.
    pub(crate) fn counts(self) -> Counts {
        let count = |is_float| {
            let regs = self.iter().map(Part::reg).filter(|reg| reg.is_float() == is_float);
            regs.last().map_or(0, |reg| reg.number() + 1)
        };
        Counts { integers: count(false), floats: count(true) }
    }
}

impl From<Part> for Parts {
    fn from(part: Part) -> Self {
        Self(1 << part.0)
    }
}

impl FromIterator<Part> for Parts {
    fn from_iter<T: IntoIterator<Item = Part>>(parts: T) -> Self {
        parts.into_iter().fold(Self::default(), |all, part| all | part.into())
    }
}

impl BitOr for Parts {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for Parts {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

impl BitAnd for Parts {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for Parts {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

/// The first registers of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Counts {
    pub(crate) integers: u8,
    pub(crate) floats: u8,
}

impl Counts {
    pub(crate) fn parts(self) -> Parts {
        let regs = (0..self.integers).map(Reg::x).chain((0..self.floats).map(Reg::f));
        regs.fold(Parts::default(), |all, reg| all | reg.both())
    }
}
