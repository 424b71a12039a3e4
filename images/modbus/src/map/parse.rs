//! Converts and validates the text of a register map.

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use mqtt_client::link::Address;

use super::{Device, Endpoint, Kind, Map, Order, Register, Table, WriteFunction};
use crate::yaml::{self, Field, Fields, Node, Result};

const MAX_DEVICES: usize = 256;
const MAX_REGISTERS: usize = 4096;

/// The fields that a register inherits from its device.
const INHERITED_FIELDS: &[&str] = &["table", "interval", "wordOrder", "byteOrder"];
const DEVICE_FIELDS: &[&str] =
    &["name", "serial", "tcp", "unit", "timeout", "delay", "maxGap", "maxCount", "writeFunction", "registers"];
const REGISTER_FIELDS: &[&str] =
    &["name", "address", "type", "bit", "count", "scale", "offset", "writable", "min", "max"];

const ORDERS: &[(&str, Order)] = &[("big", Order::Big), ("little", Order::Little)];
const WRITE_FUNCTIONS: &[(&str, WriteFunction)] =
    &[("single", WriteFunction::Single), ("multiple", WriteFunction::Multiple)];

/// The types with their numbers of addresses. The fields `bit` and `count` complete the last two.
const TYPES: &[(&str, (Kind, u16))] = &[
    ("uint16", (Kind::Unsigned, 1)),
    ("uint32", (Kind::Unsigned, 2)),
    ("uint64", (Kind::Unsigned, 4)),
    ("int16", (Kind::Signed, 1)),
    ("int32", (Kind::Signed, 2)),
    ("int64", (Kind::Signed, 4)),
    ("float32", (Kind::Float, 2)),
    ("float64", (Kind::Float, 4)),
    ("bool", (Kind::Bool, 1)),
    ("bit", (Kind::Bit(0), 1)),
    ("string", (Kind::Text, 0)),
];

/// Parses a map. If `claims` is given, every serial port must be among these resource names.
pub(super) fn parse(text: &str, claims: Option<&[String]>) -> Result<Map> {
    let root = yaml::parse(text)?;
    let mut map = Map::new();
    let mut registers = 0;

    for node in root.fields(&["devices"])?.require("devices")?.list()? {
        let device = device(node, claims)?;
        if map.iter().any(|other| other.name == device.name) {
            return Err(node.error(format!("two devices are named {}; rename one", device.name)));
        }
        if let Some(other) = map.iter().find(|other| other.endpoint == device.endpoint && other.unit == device.unit) {
            return Err(node.error(format!("{} has the same bus and unit; change `unit` or merge them", other.name)));
        }

        registers += device.registers.len();
        if map.len() == MAX_DEVICES || registers > MAX_REGISTERS {
            let limits = format!("{MAX_DEVICES} devices or {MAX_REGISTERS} registers");
            return Err(node.error(format!("the map has more than {limits}; divide it among several pods")));
        }
        map.push(Rc::new(device));
    }
    Ok(map)
}

fn device(node: &Node, claims: Option<&[String]>) -> Result<Device> {
    let fields = node.fields(&[DEVICE_FIELDS, INHERITED_FIELDS].concat())?;
    let (endpoint, units, delay) = match (fields.get("serial"), fields.get("tcp")) {
        // Unit 0 is the broadcast address. 10 ms exceed the 3.5 characters between frames from 4800 baud upwards.
        (Some(port), None) => (serial_port(port, claims)?, 1..=255, Duration::from_millis(10)),
        (None, Some(server)) => {
            let address = server.parse("HOST or HOST:PORT", |text| Address::parse(text, 502))?;
            (Endpoint::Tcp(address), 0..=255, Duration::ZERO)
        }
        _ => return Err(node.error("a device needs either `serial` or `tcp`; set exactly one")),
    };

    let mut device = Device {
        name: name(&fields)?,
        endpoint,
        unit: fields.or("unit", 1, |field| field.integer(units))?,
        timeout: fields.or("timeout", Duration::from_secs(1), |field| duration(field, 10..=10_000))?,
        delay: fields.or("delay", delay, |field| duration(field, 0..=10_000))?,
        max_gap: fields.or("maxGap", 0, |field| field.integer(0..=2000))?,
        max_count: fields.or("maxCount", 2000, |field| field.integer(1..=2000))?,
        write_function: fields.or("writeFunction", WriteFunction::Single, |field| field.choice(WRITE_FUNCTIONS))?,
        registers: Vec::new(),
    };

    let inherited = Inherited::DEFAULT.overridden_by(&fields)?;
    let list = fields.require("registers")?;
    if !(1..=MAX_REGISTERS).contains(&list.list()?.len()) {
        return Err(list.error(&format!("must have from 1 to {MAX_REGISTERS} entries")));
    }

    for node in list.list()? {
        let register = register(node, inherited)?;
        if device.registers.iter().any(|other| other.name == register.name) {
            return Err(node.error(format!("two registers are named {}; rename one", register.name)));
        }
        if register.count > device.max_count {
            return Err(node.error(format!("the value occupies {} addresses; raise `maxCount`", register.count)));
        }
        device.registers.push(register);
    }
    Ok(device)
}

fn serial_port(field: Field<'_>, claims: Option<&[String]>) -> Result<Endpoint> {
    let port = field.parse("the NAME of a resource serial.husk.dev/NAME", |text| {
        Some(text.trim_start_matches("serial.husk.dev/")).filter(|name| is_name(name))
    })?;

    let resource = format!("serial.husk.dev/{port}");
    if claims.is_some_and(|claims| !claims.contains(&resource)) {
        return Err(field.error(&format!("names an unclaimed port; add `{resource}: 1` to resources.limits")));
    }
    Ok(Endpoint::Serial(port.to_owned()))
}

/// The values of the [`INHERITED_FIELDS`].
#[derive(Clone, Copy)]
struct Inherited {
    table: Option<Table>,
    interval: Duration,
    word_order: Order,
    byte_order: Order,
}

impl Inherited {
    const DEFAULT: Self =
        Self { table: None, interval: Duration::from_secs(10), word_order: Order::Big, byte_order: Order::Big };

    fn overridden_by(self, fields: &Fields<'_>) -> Result<Self> {
        let tables =
            [Table::Coil, Table::Discrete, Table::Holding, Table::Input].map(|table| (table.name(), Some(table)));
        Ok(Self {
            table: fields.or("table", self.table, |field| field.choice(&tables))?,
            interval: fields.or("interval", self.interval, |field| duration(field, 10..=86_400_000))?,
            word_order: fields.or("wordOrder", self.word_order, |field| field.choice(ORDERS))?,
            byte_order: fields.or("byteOrder", self.byte_order, |field| field.choice(ORDERS))?,
        })
    }
}

fn register(node: &Node, inherited: Inherited) -> Result<Register> {
    let fields = node.fields(&[REGISTER_FIELDS, INHERITED_FIELDS].concat())?;
    let Inherited { table, interval, word_order, byte_order } = inherited.overridden_by(&fields)?;
    let table = table.ok_or_else(|| node.error("`table` is missing; set it to coil, discrete, holding or input"))?;
    let (kind, count) = layout(&fields, table)?;

    let scale = fields.or("scale", 1.0, Field::number)?;
    if scale == 0.0 {
        return Err(fields.require("scale")?.error("cannot be 0; use a factor such as 0.1"));
    }

    Ok(Register {
        name: name(&fields)?,
        table,
        address: fields.require("address")?.integer(0..=u16::MAX - (count - 1))?,
        count,
        kind,
        word_order,
        byte_order,
        scale,
        offset: fields.or("offset", 0.0, Field::number)?,
        interval,
        writable: writable(&fields, table, kind)?,
    })
}

/// Returns the kind of a register and its number of addresses.
fn layout(fields: &Fields<'_>, table: Table) -> Result<(Kind, u16)> {
    let types = if table.holds_bits() { &[("bool", (Kind::Bool, 1))] } else { TYPES };
    let (mut kind, mut count) = fields.or("type", types[0].1, |field| field.choice(types))?;

    match &mut kind {
        Kind::Bit(bit) => *bit = fields.require("bit")?.integer(0..=15)?,
        _ => fields.forbid(&["bit"], "`type: bit`")?,
    }
    match kind {
        // A write carries at most 123 registers.
        Kind::Text => count = fields.require("count")?.integer(1..=123)?,
        _ => fields.forbid(&["count"], "`type: string`")?,
    }
    if matches!(kind, Kind::Bool | Kind::Bit(_) | Kind::Text) {
        fields.forbid(&["scale", "offset", "min", "max", "wordOrder"], "numbers")?;
    }
    Ok((kind, count))
}

fn writable(fields: &Fields<'_>, table: Table, kind: Kind) -> Result<Option<RangeInclusive<f64>>> {
    if fields.get("writable").is_none() {
        fields.forbid(&["min", "max"], "registers with `writable`")?;
    }
    if !fields.or("writable", false, |field| field.choice(&[("true", true), ("false", false)]))? {
        return Ok(None);
    }

    // Writing one bit would overwrite the other 15, which the device may have changed since they were read.
    if matches!(table, Table::Discrete | Table::Input) || matches!(kind, Kind::Bit(_)) {
        fields.forbid(&["writable"], "coils and whole holding registers")?;
    }

    let range = fields.or("min", f64::NEG_INFINITY, Field::number)?..=fields.or("max", f64::INFINITY, Field::number)?;
    if range.is_empty() {
        return Err(fields.require("min")?.error("is greater than `max`; swap them"));
    }
    Ok(Some(range))
}

fn name(fields: &Fields<'_>) -> Result<String> {
    let expected = "1 to 63 ASCII letters, digits, `-`, `_` or `.`";
    fields.require("name")?.parse(expected, |text| is_name(text).then(|| text.to_owned()))
}

/// Returns whether `text` can appear unescaped in a topic, a JSON string and a metric label.
fn is_name(text: &str) -> bool {
    (1..=63).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// Converts a duration. It needs a unit, because other Modbus tools count in either seconds or milliseconds.
fn duration(field: Field<'_>, milliseconds: RangeInclusive<u64>) -> Result<Duration> {
    let range = Duration::from_millis(*milliseconds.start())..=Duration::from_millis(*milliseconds.end());
    field.parse(&format!("a duration with a unit, from {}ms to {:?}", milliseconds.start(), range.end()), |text| {
        let duration = guest_support::duration::parse(text).ok()?;
        (text.ends_with(['s', 'm', 'h']) && range.contains(&duration)).then_some(duration)
    })
}
