//! One execution of a commissioning subcommand, as a state machine beside the buses.

use std::fmt::Write as _;
use std::rc::Rc;
use std::time::Duration;

use guest_support::net::Wakeup;

use super::arguments::{self, Task};
use super::table;
use crate::bus::plan::Span;
use crate::bus::{Event, Failure, Query, Response};
use crate::buses::Buses;
use crate::map::{Device, Endpoint, Map};

/// The reason that a subcommand has no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot read {0}: {1}; {remedy}{hint}", remedy = .1.remedy(), hint = hint(*.0))]
    Read(Span, Failure),
    #[error("no unit responded; check the wiring and the framing, raise --timeout, or name a TABLE and an ADDRESS")]
    NoUnit,
}

fn hint(span: Span) -> String {
    span.table.address_hint(span.first).map(|hint| format!(" ({hint})")).unwrap_or_default()
}

pub(super) struct Session {
    id: u64,
    task: Task,
    map: Map,
    started: Duration,
    is_waiting: bool,
    is_repeated: bool,
    found_units: usize,
    /// The lines that have not been passed on yet.
    pub(super) output: String,
    pub(super) result: Option<Result<(), Error>>,
}

impl Session {
    pub(super) fn new(id: u64, arguments: &[&str], map: &Map, now: Duration) -> Result<Self, arguments::Error> {
        let task = arguments::parse(arguments, map)?;
        let output = match &task {
            Task::Scan { device, span, last } => {
                format!("reading {span} from units {}-{last} on {}\n", device.unit, device.endpoint)
            }
            _ => String::new(),
        };

        let map = map.clone();
        Ok(Self {
            id,
            task,
            map,
            started: now,
            is_waiting: false,
            is_repeated: false,
            found_units: 0,
            output,
            result: None,
        })
    }

    pub(super) fn is_trace(&self) -> bool {
        matches!(self.task, Task::Trace { .. })
    }

    /// Queues the next query, or ends a trace.
    pub(super) fn advance(&mut self, buses: &mut Buses, now: Duration, wakeup: &mut Wakeup) {
        if self.is_waiting || self.result.is_some() {
            return;
        }

        let (device, span) = match &self.task {
            Task::Read { device, spans } => (Rc::new(device.clone()), spans[spans.len() - 1]),
            // A polled unit keeps its own timeout, so that the scan does not make its responses late.
            Task::Scan { device, span, .. } => (mapped(&self.map, device).unwrap_or(Rc::new(device.clone())), *span),
            Task::Trace { duration, .. } => {
                let remaining = (self.started + *duration).saturating_sub(now);
                self.result = remaining.is_zero().then_some(Ok(()));
                return wakeup.within(remaining);
            }
        };

        buses.get(&device.endpoint).query(Query { session: self.id, device, span });
        self.is_waiting = true;
        wakeup.within(Duration::ZERO);
    }

    pub(super) fn observe(&mut self, bus: &Endpoint, event: &Event, now: Duration) {
        match (event, &self.task) {
            (Event::Answer(session, response), _) if *session == self.id => self.process(response),
            (Event::Trace(source, line), Task::Trace { endpoint, unit, .. }) => {
                let is_other_unit = source.is_some() && unit.is_some() && source != unit;
                if endpoint.as_ref().is_none_or(|endpoint| endpoint == bus) && !is_other_unit {
                    let _ = writeln!(self.output, "{:.3} {bus} {line}", (now - self.started).as_secs_f64());
                }
            }
            _ => {}
        }
    }

    fn process(&mut self, response: &Response) {
        // One repetition keeps a lost frame from hiding a unit or a value.
        self.is_waiting = false;
        self.is_repeated = !self.is_repeated && response.as_ref().is_err_and(Failure::is_transient);
        if self.is_repeated {
            return;
        }

        match &mut self.task {
            Task::Read { spans, .. } => match (spans.pop(), response) {
                (Some(span), Ok(words)) => {
                    self.output += &table::render(span, words);
                    self.result = Some(Ok(()));
                }
                (Some(span), Err(failure)) if spans.is_empty() => {
                    self.result = Some(Err(Error::Read(span, failure.clone())))
                }
                _ => {}
            },
            Task::Scan { device, span, last } => {
                let finding = match response {
                    Ok(_) => Some("responds".to_owned()),
                    Err(failure) if failure.is_from_device() => Some(format!("responds with {failure}")),
                    Err(Failure::Invalid) => Some("invalid response; two devices may have this ID".to_owned()),
                    Err(failure @ (Failure::Link(_) | Failure::Busy)) => {
                        return self.result = Some(Err(Error::Read(*span, failure.clone())));
                    }
                    Err(_) => None,
                };
                if let Some(finding) = finding {
                    let name = mapped(&self.map, device).map(|device| format!(" ({})", device.name));
                    let _ = writeln!(self.output, "unit {}{}: {finding}", device.unit, name.unwrap_or_default());
                    self.found_units += 1;
                }

                if device.unit < *last {
                    device.unit += 1;
                } else {
                    self.result = Some(if self.found_units > 0 { Ok(()) } else { Err(Error::NoUnit) });
                }
            }
            Task::Trace { .. } => {}
        }
    }
}

fn mapped(map: &Map, device: &Device) -> Option<Rc<Device>> {
    map.iter().find(|other| other.endpoint == device.endpoint && other.unit == device.unit).cloned()
}
