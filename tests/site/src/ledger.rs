//! Two meters whose values encode their unit, register and time, and the check that each value is delivered or reported.

use std::collections::{BTreeMap, HashSet};
use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use serde_json::Value;

const UNITS: [u8; 2] = [2, 3];
/// Name, address and scale. The registers need separate requests, whose responses have the same form.
const REGISTERS: [(&str, u8, f64); 2] = [("a", 0, 1.0), ("b", 5, 0.5)];
/// A raw value is its source times this number, plus the milliseconds since the ledger's start.
const TIME_RANGE: u32 = 100_000_000;
/// Milliseconds by which the ages of a run's values may differ: 5 s each way, three timeouts, and a stalled emulator.
const TIME_TOLERANCE: i64 = 20_000;

const READ_INPUT: u8 = 4;
const DIAGNOSTICS: u8 = 8;

/// The meters, with a record of the values that they have returned.
pub struct Ledger {
    started: Instant,
    served: Mutex<Vec<u32>>,
}

/// The numbers of values in the readings of the meters.
#[derive(Debug, Default)]
pub struct Totals {
    /// Values that have reached the broker.
    pub delivered: usize,
    /// Values that were reported as missing.
    pub reported: usize,
}

impl Ledger {
    pub(crate) fn new() -> Self {
        Self { started: Instant::now(), served: Mutex::default() }
    }

    /// Adds the meters to the register map in a manifest of the site.
    pub fn extend_map(manifest: &str) -> String {
        let register =
            |(name, address, scale)| format!("{{name: {name}, address: {address}, type: uint32, scale: {scale}}}");
        let fields =
            format!("serial: rs485, table: input, interval: 2s, registers: [{}]", REGISTERS.map(register).join(", "));
        let devices = UNITS.map(|unit| format!("    - {{name: coded-{unit}, unit: {unit}, {fields}}}\n"));
        manifest.replace("    devices:\n", &format!("    devices:\n{}", devices.concat()))
    }

    /// Returns the response to an RTU request, if that is for one of the meters.
    pub(crate) fn respond(&self, request: &[u8]) -> Option<Vec<u8>> {
        let mut response = match *request {
            [unit, ..] if !UNITS.contains(&unit) => return None,
            [_, DIAGNOSTICS, ..] => return Some(request.into()),
            [unit, READ_INPUT, 0, address, 0, 2, _, _] => {
                let raw = source(unit, address) * TIME_RANGE + self.started.elapsed().as_millis() as u32;
                self.served.lock().expect("no panic").push(raw);
                [&[unit, READ_INPUT, 4][..], &raw.to_be_bytes()].concat()
            }
            _ => vec![request[0], request[1] | 0x80, 1],
        };
        response.extend(crc(&response).to_le_bytes());
        Some(response)
    }

    /// Checks the delivered readings of each run of `modbus`, up to its last acknowledged one. A power cut takes the rest.
    pub fn audit(&self, acknowledged: &[String], delivered: &[String]) -> Result<Totals> {
        let mut totals = Totals::default();
        for unit in UNITS {
            let delivered = runs(unit, delivered)?;
            let before = totals.delivered;

            for (run, acknowledged) in runs(unit, acknowledged)? {
                let last = acknowledged.into_keys().max().unwrap_or(0);
                let reading = |seq| delivered.get(&run)?.get(&seq);
                let readings: Result<Vec<_>> =
                    (1..=last).map(|seq| reading(seq).with_context(|| format!("reading {seq} is missing"))).collect();
                readings
                    .and_then(|readings| self.audit_run(unit, &readings, &mut totals))
                    .with_context(|| format!("unit {unit}, run {run}"))?;
            }
            ensure!(totals.delivered > before, "unit {unit} has no values");
        }
        Ok(totals)
    }

    fn audit_run(&self, unit: u8, readings: &[&Value], totals: &mut Totals) -> Result<()> {
        let mut served = self.served.lock().expect("no panic").clone();
        served.retain(|raw| raw / TIME_RANGE / 10 == u32::from(unit));
        let known: HashSet<_> = served.iter().collect();

        for (name, address, scale) in REGISTERS {
            let mut values: Vec<u32> = Vec::new();
            let mut first_offset = None;
            for reading in readings {
                first_offset.take_if(|_| reading["clockStep"].is_number());
                let Some(value) = reading["values"][name].as_f64() else { continue };

                let raw = (value / scale) as u32;
                ensure!(raw / TIME_RANGE == source(unit, address) && known.contains(&raw), "wrong value in {reading}");
                ensure!(values.last().is_none_or(|last| *last < raw), "old value in {reading}");
                values.push(raw);

                // The node's clock need not agree with the workstation's.
                let time: Timestamp = reading["time"].as_str().unwrap_or_default().parse()?;
                let offset = time.as_millisecond() - i64::from(raw % TIME_RANGE);
                ensure!(
                    (offset - *first_offset.get_or_insert(offset)).abs() <= TIME_TOLERANCE,
                    "wrong time in {reading}"
                );
            }

            // Consecutive requests for one register are one poll with its retries.
            let is_in_run = |raw: &u32| values.first() <= Some(raw) && Some(raw) <= values.last();
            let polls = served.chunk_by(|a, b| a / TIME_RANGE == b / TIME_RANGE);
            let polled = polls.filter(|attempts| attempts.iter().any(is_in_run)).count();
            let reported = readings.iter().filter(|reading| reading["errors"][name].is_string()).count();

            // A poll through an unplugged adapter is reported, but does not reach the meter.
            let delivered = values.len();
            ensure!(
                polled <= delivered + reported,
                "{name}: {polled} polled, {delivered} delivered, {reported} reported"
            );
            totals.delivered += delivered;
            totals.reported += reported;
        }
        Ok(())
    }
}

/// Returns the readings of a unit by their `run` and `seq`. Each message is a topic, a space and a payload.
fn runs(unit: u8, messages: &[String]) -> Result<BTreeMap<String, BTreeMap<u64, Value>>> {
    let topic = format!("modbus/gateway/coded-{unit} ");
    let mut runs: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();

    for payload in messages.iter().filter_map(|message| message.strip_prefix(&topic)) {
        let reading: Value = payload.parse()?;
        ensure!(reading["device"] == format!("coded-{unit}"), "wrong device in {reading}");

        let seq = reading["seq"].as_u64().context("a reading has no seq")?;
        let first = runs.entry(reading["run"].to_string()).or_default().entry(seq).or_insert_with(|| reading.clone());
        ensure!(*first == reading, "{first} and {reading} have the same seq");
    }
    Ok(runs)
}

fn source(unit: u8, address: u8) -> u32 {
    u32::from(unit) * 10 + u32::from(address)
}

/// Returns the checksum of Modbus RTU, which is 0 for a whole frame.
pub(crate) fn crc(bytes: &[u8]) -> u16 {
    let shift = |crc: u16, _| (crc >> 1) ^ if crc & 1 == 1 { 0xa001 } else { 0 };
    bytes.iter().fold(0xffff, |crc, byte| (0..8).fold(crc ^ u16::from(*byte), shift))
}
