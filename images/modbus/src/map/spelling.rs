//! The spellings of manuals and of other tools. In each table, `|` separates a name from its aliases.
//!
//! Ambiguous spellings stay out: `int` has 16 bits in a PLC and 32 in C.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{Kind, Order, Table};
use crate::yaml::{Field, Fields, Result};

pub(super) const FIELD_ALIASES: &[(&str, &str)] = &[
    ("slave|slaveId|unitId|deviceAddress|slaveAddress|units|unitOfMeasurement", "unit"),
    ("dataType|valueType", "type"),
    ("registerType|inputType", "table"),
    ("scanInterval|pollInterval|pollingInterval|updateInterval", "interval"),
    ("multiplier|multiply", "scale"),
    ("writeable", "writable"),
    ("nanValue", "notAvailable"),
    ("sensors|fields", "registers"),
    ("addr|startAddress|registerAddress", "address"),
    ("registerCount", "count"),
    ("baud", "baudRate"),
    ("comment", "description"),
];

pub(super) const BOOLEANS: &[(&str, bool)] = &[("true|yes|on", true), ("false|no|off", false)];

pub(crate) const TABLES: &[(&str, Table)] = &[
    ("coil|coils", Table::Coil),
    ("discrete|discreteInput|discreteInputs", Table::Discrete),
    ("holding|holdingRegister|holdingRegisters", Table::Holding),
    ("input|inputRegister|inputRegisters", Table::Input),
];

/// The types with their numbers of addresses. The fields `bit` and `count` complete the last two.
pub(crate) const TYPES: &[(&str, (Kind, u16))] = &[
    ("uint16|u16|word|acc16|enum16|bitfield16", (Kind::Unsigned, 1)),
    ("int16|i16|s16|sint16|sunssf", (Kind::Signed, 1)),
    ("uint32|u32|dword|udint|acc32|enum32|bitfield32|ipaddr", (Kind::Unsigned, 2)),
    ("int32|i32|s32|sint32|dint", (Kind::Signed, 2)),
    ("float32|f32|float|float32Ieee", (Kind::Float, 2)),
    ("uint64|u64|acc64|bitfield64", (Kind::Unsigned, 4)),
    ("int64|i64|s64|sint64", (Kind::Signed, 4)),
    ("float64|f64|double|float64Ieee", (Kind::Float, 4)),
    ("bool|boolean", (Kind::Bool, 1)),
    ("bit", (Kind::Bit(0), 1)),
    ("string|str|ascii", (Kind::Text, 0)),
];

/// The orders of the words and of the bytes in each word. A is the most significant byte.
pub(crate) const ORDERS: &[(&str, (Order, Order))] = &[
    ("ABCD|ABCDEFGH", (Order::Big, Order::Big)),
    ("CDAB|GHEFCDAB", (Order::Little, Order::Big)),
    ("BADC|BADCFEHG", (Order::Big, Order::Little)),
    ("DCBA|HGFEDCBA", (Order::Little, Order::Little)),
];

/// Returns the word order and the byte order. A pattern such as `CDAB` sets both, whichever field contains it.
pub(super) fn orders(fields: &Fields<'_>, words: Order, bytes: Order) -> Result<(Order, Order)> {
    const ENDS: &[(&str, Order)] = &[("big|bigEndian|AB", Order::Big), ("little|littleEndian|BA", Order::Little)];

    let mut orders = [None; 2];
    for name in ["order", "wordOrder", "byteOrder"] {
        let Some(field) = fields.get(name) else { continue };

        let stated = match (field.choice(ORDERS), name) {
            (Ok((words, bytes)), _) => [Some(words), Some(bytes)],
            (Err(error), "order") => return Err(error),
            (_, "wordOrder") => [Some(field.choice(ENDS)?), None],
            _ => [None, Some(field.choice(ENDS)?)],
        };
        for (order, stated) in orders.iter_mut().zip(stated) {
            if stated.is_some_and(|stated| *order.get_or_insert(stated) != stated) {
                return Err(field.error("contradicts the other order of this entry; remove one"));
            }
        }
    }
    Ok((orders[0].unwrap_or(words), orders[1].unwrap_or(bytes)))
}

/// Converts the name of a device, which is a level of its topics.
pub(super) fn device_name(field: Field<'_>) -> Result<String> {
    field.parse("1 to 63 letters, digits, spaces, `-`, `_` or `.`", |text| {
        // macOS may store an accent as a separate character.
        let is_accent = |c| matches!(c, '\u{300}'..='\u{36f}');
        let is_valid =
            is_name(text, 63) && text.chars().all(|c| c.is_alphanumeric() || is_accent(c) || " -_.".contains(c));
        is_valid.then(|| text.to_owned())
    })
}

pub(super) fn register_name(field: Field<'_>) -> Result<String> {
    field.parse("1 to 127 visible characters in UTF-8, with only plain spaces between them", |text| {
        is_name(text, 127).then(|| text.to_owned())
    })
}

fn is_name(text: &str, max_length: usize) -> bool {
    let is_hidden = |c: char| {
        c.is_control() || (c.is_whitespace() && c != ' ') || matches!(c, '\u{200b}' | '\u{feff}' | '\u{fffd}')
    };
    (1..=max_length).contains(&text.chars().count()) && text != "~" && text == text.trim() && !text.contains(is_hidden)
}

/// Converts a duration. It needs a unit, because other Modbus tools count in either seconds or milliseconds.
pub(super) fn duration(field: Field<'_>, milliseconds: RangeInclusive<u64>) -> Result<Duration> {
    let range = Duration::from_millis(*milliseconds.start())..=Duration::from_millis(*milliseconds.end());
    field.parse(&format!("a duration with a unit, from {}ms to {:?}", milliseconds.start(), range.end()), |text| {
        let short = guest_support::duration::parse(text).ok();
        let short = short.filter(|duration| duration.is_zero() || text.ends_with(['s', 'm', 'h']));
        short.or_else(|| humantime::parse_duration(text).ok()).filter(|duration| range.contains(duration))
    })
}

/// Returns the table and the address that a reference number such as 40001 or 400001 stands for.
pub(super) fn reference(number: u32) -> Option<(Table, u16)> {
    let base = if number < 100_000 { 10_000 } else { 100_000 };
    let table = match number / base {
        1 => Table::Discrete,
        3 => Table::Input,
        4 => Table::Holding,
        _ => return None,
    };
    Some((table, (number % base).checked_sub(1)?.try_into().ok()?))
}

pub(super) fn address_hint(number: u32) -> Option<String> {
    let (table, address) = reference(number)?;
    Some(format!("a manual's {number} often means `table: {}` and `address: {address}`", table.name()))
}
