//! Rewrites the entries of a map that follow Home Assistant, Telegraf or a local way of writing numbers.
//!
//! Plain synonyms are in [`spelling`](super::spelling). A form that could have two meanings is rejected.

use super::spelling::TYPES;
use crate::yaml::{self, Node, Result, lookup};

/// Fields that affect neither a request nor a value.
const NOTES: &str = "deviceClass|stateClass|uniqueId|icon|measurement";

/// Fields whose values may have a decimal comma.
const DECIMALS: &str = "scale|multiplier|multiply|offset|min|max|deadband|timeout|delay|connectDelay|heartbeat|\
                        interval|scanInterval|pollInterval|pollingInterval|updateInterval";

/// Fields without an exact equivalent, each with the remedy.
const REMEDIES: &[(&str, &str)] = &[
    ("precision|decimals", "remove it, because values are not rounded, and set `scale` to move the decimal point"),
    ("factor|gain|divider|divisor", "set `scale` to the number by which the raw value is multiplied"),
    ("length|size", "set `type`, and for a string `count`, in registers"),
    ("register", "set `address`, counted from 0, and `table`"),
    ("endian|endianness|wordSwap|byteSwap", "set `order` to ABCD, CDAB, BADC or DCBA"),
    ("messageWaitMilliseconds|pauseBetweenRequests", "set `delay`, such as 30ms"),
    ("parity|stopBits|byteSize|dataBits|method", "set the framing in the node's `husk.devices`"),
    ("port|device|transmissionMode", "set `tcp: HOST:PORT`, `rtuOverTcp: HOST:PORT` or `serial: NAME`"),
    (
        "holdingRegisters|inputRegisters|coils|discreteInputs|binarySensors|switches",
        "list all values in `registers`, and set their `table`",
    ),
];

/// Returns a device in this image's spelling.
pub(super) fn device(node: &Node) -> Result<Node> {
    let has_type = |node: &Node| ["type", "dataType", "valueType"].iter().any(|name| node.get(name).is_some());
    if let Some(sensor) = node.get("sensors").and_then(Node::items).into_iter().flatten().find(|node| !has_type(node)) {
        return Err(sensor.error("`type` is missing; set it to int16, the default of Home Assistant, or to uint16"));
    }

    rewrite(node, &|entry| {
        let transports = [("tcp|modbusTcp", "tcp"), ("rtuOverTcp", "rtuOverTcp")];
        let Some([key, host]) = entry.take("host|hostname|ip|ipAddress|url|controller") else { return Ok(()) };
        let wrong =
            || key.error("the connection is unclear; set `tcp: HOST:PORT`, `rtuOverTcp: HOST:PORT` or `serial: NAME`");

        let transport = entry.take("type|protocol|transmissionMode");
        let transport =
            transport.map_or(Some("tcp"), |[_, kind]| lookup(&transports, text(&kind))).ok_or_else(wrong)?;
        if text(&host).trim_start_matches("tcp://").trim_end_matches('/').contains('/') {
            return Err(wrong());
        }

        let port = entry.take("port").map(|[_, port]| format!(":{}", text(&port))).unwrap_or_default();
        entry.add(&key, transport, &format!("{}{port}", text(&host)));
        Ok(())
    })
}

/// Returns a register of the device with the ID `unit` in this image's spelling.
pub(super) fn register(node: &Node, unit: u8) -> Result<Node> {
    rewrite(node, &|entry| {
        if let Some([key, id]) = entry.take("slave|slaveId|unitId|deviceAddress|slaveAddress")
            && yaml::integer(text(&id)) != Some(unit.into())
        {
            return Err(
                key.error("the unit ID differs from the device's; set `unit` there, with one device for each ID")
            );
        }

        // Telegraf lists each address of a value. In that notation, its FLOAT32 is a scaled integer.
        let Some(addresses) = node.get("address").and_then(Node::items) else { return Ok(()) };
        let kind = node.get("dataType").or(node.get("type")).map_or("uint16", text);
        let count = lookup(TYPES, kind).filter(|_| !is_among("float32", kind)).map(|(_, count)| count.into());

        let number = |node| yaml::integer(text(node)).and_then(|number| usize::try_from(number).ok());
        let is_ascending =
            |first| (0..).zip(addresses).all(|(n, node)| number(node).and_then(|a| a.checked_sub(n)) == Some(first));
        if count != Some(addresses.len()) || !addresses.first().and_then(number).is_some_and(is_ascending) {
            return Err(node.error("`address` is a list; give the first address, and set `type` and `order`"));
        }

        entry.take("address");
        entry.add(node, "address", text(&addresses[0]));
        Ok(())
    })
}

/// Applies `specific`, and then the rules that devices and registers share.
fn rewrite(node: &Node, specific: &dyn Fn(&mut Entry) -> Result<()>) -> Result<Node> {
    let Some(fields) = node.entries() else { return Ok(node.clone()) };
    let mut entry = Entry::new(fields);
    specific(&mut entry)?;

    let swaps = [("none", "ABCD"), ("word", "CDAB"), ("byte", "BADC"), ("wordByte", "DCBA")];
    entry.translate("swap", "order", &swaps)?;
    let functions = [("1|01", "coil"), ("2|02", "discrete"), ("3|03", "holding"), ("4|04", "input")];
    entry.translate("function|functionCode|fc", "table", &functions)?;

    for [key, value] in &mut entry.0 {
        if let Some(remedy) = lookup(REMEDIES, text(key)) {
            return Err(key.error(format!("unknown field {:?}; {remedy}", text(key))));
        }
        if is_among(DECIMALS, text(key)) && has_decimal_comma(text(value)) {
            *value = value.with_text(&text(value).replace(',', "."));
        }

        // Only Home Assistant has this spelling, and it counts in seconds.
        if text(key) == "scan_interval" && is_digits(text(value)) {
            *value = value.with_text(&format!("{}s", text(value)));
        }
    }
    Ok(node.with_entries(&entry.0))
}

/// The keys and values of a device or a register.
struct Entry(Vec<[Node; 2]>);

impl Entry {
    fn new(fields: &[[Node; 2]]) -> Self {
        let mut kept: Vec<[Node; 2]> = Vec::new();
        for field @ [key, value] in fields {
            // YAML reads `{scale: 0,1}` as a scale of 0 and the key 1.
            let is_fraction = text(key).get(..1).is_some_and(is_digits) && matches!(value.scalar(), Some("" | "~"));
            match kept.last_mut() {
                Some([name, whole]) if is_fraction && is_among(DECIMALS, text(name)) => {
                    *whole = whole.with_text(&format!("{},{}", text(whole), text(key)));
                }
                _ => kept.push(field.clone()),
            }
        }

        kept.retain(|[key, _]| !is_among(NOTES, text(key)));
        Self(kept)
    }

    fn take(&mut self, names: &str) -> Option<[Node; 2]> {
        let position = self.0.iter().position(|[key, _]| is_among(names, text(key)))?;
        Some(self.0.remove(position))
    }

    /// Adds a field in the line of `origin`.
    fn add(&mut self, origin: &Node, name: &str, value: &str) {
        self.0.push([origin.with_text(name), origin.with_text(value)]);
    }

    /// Replaces one of the fields `names` with the field `name`.
    fn translate(&mut self, names: &str, name: &str, values: &[(&str, &str)]) -> Result<()> {
        let Some([key, value]) = self.take(names) else { return Ok(()) };

        let unknown = || key.error(format!("`{}` cannot be {:?}; set `{name}` instead", text(&key), text(&value)));
        self.add(&key, name, lookup(values, text(&value)).ok_or_else(unknown)?);
        Ok(())
    }
}

/// Returns whether a number has a comma that cannot separate thousands, as that of `1,000` could.
fn has_decimal_comma(number: &str) -> bool {
    let Some((whole, fraction)) = number.trim_start_matches(['-', '+']).split_once(',') else { return false };

    let decimals = fraction.bytes().take_while(u8::is_ascii_digit).count();
    is_digits(whole) && decimals > 0 && (decimals != 3 || whole == "0")
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_among(names: &str, word: &str) -> bool {
    lookup(&[(names, ())], word).is_some()
}

fn text(node: &Node) -> &str {
    node.scalar().unwrap_or_default()
}
