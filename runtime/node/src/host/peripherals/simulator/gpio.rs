//! Simulated GPIO lines. As on Linux, the script deals only with high and low levels.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use embedded_hal::digital::{ErrorKind, ErrorType, InputPin, OutputPin};
use husk_engine::{Change, EdgeError, Edges, Hardware, open_drain};
use tokio::time::Instant;

use super::Endpoint;
use super::link::{Link, Listener};
use super::monitor::Monitor;
use crate::host::peripherals::config::{Direction, GpioLine};
use crate::host::peripherals::pin::{Drive, PinSettings};

/// The number of unread edges that Linux keeps. It discards the oldest.
const MAX_EDGES: usize = 16;

pub(super) fn open(endpoint: &Endpoint, configuration: &GpioLine, settings: &PinSettings) -> Result<Hardware, String> {
    let input = Arc::new(Monitor::<Input>::default());
    input.lock().debounce = settings.debounce.map_or(Duration::ZERO, |period| period.0);

    let link = endpoint.connect(Some(input.clone()))?;
    let mut line = Line { link, input: input.clone(), is_pulled_low: false };
    if configuration.direction == Direction::Input {
        line.is_high().map_err(|_| "the simulator has not answered `get` with `ok 0` or `ok 1`")?;
        return Ok(Hardware::input(line, configuration.active_low, Some(Box::new(Events(input)))));
    }

    let wiring = configuration.wiring();
    let safe = line.set(wiring.safe != wiring.active_low);
    safe.map_err(|_| "the simulator has not answered `set` with `ok`")?;

    Ok(match settings.drive {
        Some(Drive::OpenDrain) => open_drain(line, wiring),
        Some(Drive::PushPull) | None => Hardware::output(line, wiring),
    })
}

/// The level of a line as the kernel would know it.
#[derive(Default)]
struct Input {
    debounce: Duration,
    /// The debounced level, or `None` before the first one.
    is_high: Option<bool>,
    /// The time at which the other level, which the line now has, will have been stable for long enough.
    settles_at: Option<Instant>,
    edges: VecDeque<Change>,
    is_closed: bool,
}

impl Input {
    fn observe(&mut self, is_high: bool, now: Instant) {
        self.settle(now);

        let has_changed = *self.is_high.get_or_insert(is_high) != is_high;
        self.settles_at = has_changed.then(|| self.settles_at.unwrap_or(now + self.debounce));
        self.settle(now);
    }

    fn settle(&mut self, now: Instant) {
        if self.settles_at.take_if(|at| *at <= now).is_none() {
            return;
        }

        let is_high = self.is_high != Some(true);
        self.is_high = Some(is_high);
        if self.edges.len() == MAX_EDGES {
            self.edges.pop_front();
        }
        self.edges.push_back(if is_high { Change::ToHigh } else { Change::ToLow });
    }
}

impl Listener for Monitor<Input> {
    fn receive(&self, verb: &str, argument: &str) -> Result<(), &'static str> {
        let is_high = level(argument).filter(|_| verb == "level").ok_or("a reply, `level 0` or `level 1`")?;
        self.update().observe(is_high, Instant::now());
        Ok(())
    }

    fn close(&self) {
        self.update().is_closed = true;
    }
}

fn level(text: &str) -> Option<bool> {
    matches!(text, "0" | "1").then(|| text == "1")
}

struct Line {
    link: Arc<Link>,
    input: Arc<Monitor<Input>>,
    /// Whether this side drives the line low, which the equipment cannot override.
    is_pulled_low: bool,
}

impl Line {
    fn set(&mut self, is_high: bool) -> Result<(), ErrorKind> {
        self.link.call(if is_high { "set 1" } else { "set 0" }).map_err(|_| ErrorKind::Other)?;
        self.is_pulled_low = !is_high;
        Ok(())
    }
}

impl ErrorType for Line {
    type Error = ErrorKind;
}

impl OutputPin for Line {
    fn set_low(&mut self) -> Result<(), ErrorKind> {
        self.set(false)
    }

    fn set_high(&mut self) -> Result<(), ErrorKind> {
        self.set(true)
    }
}

impl InputPin for Line {
    fn is_high(&mut self) -> Result<bool, ErrorKind> {
        let reply = self.link.call("get").map_err(|_| ErrorKind::Other)?;
        let Some(is_high) = level(&reply) else {
            self.link.reject_reply(&reply, "`ok 0` or `ok 1`");
            return Err(ErrorKind::Other);
        };

        let mut input = self.input.update();
        input.observe(is_high, Instant::now());
        Ok(input.is_high == Some(true) && !self.is_pulled_low)
    }

    fn is_low(&mut self) -> Result<bool, ErrorKind> {
        Ok(!self.is_high()?)
    }
}

struct Events(Arc<Monitor<Input>>);

#[async_trait]
impl Edges for Events {
    async fn next(&mut self) -> Result<Change, EdgeError> {
        loop {
            let settles_at = {
                let mut input = self.0.lock();
                input.settle(Instant::now());
                match input.edges.pop_front() {
                    _ if input.is_closed => return Err(EdgeError("the simulator has closed the connection".into())),
                    Some(change) => return Ok(change),
                    None => input.settles_at,
                }
            };

            // Any level that comes in the meantime settles later.
            if let Some(deadline) = settles_at {
                tokio::time::sleep_until(deadline).await;
                continue;
            }
            let has_news = |input: &Input| input.is_closed || input.settles_at.is_some() || !input.edges.is_empty();
            poll_fn(|context| self.0.poll(context, &has_news).map(drop)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the edges after levels at these milliseconds, of which the first is low.
    fn edges(debounce_ms: u64, changes: impl IntoIterator<Item = u64>) -> Vec<Change> {
        let start = Instant::now();
        let mut input = Input { debounce: Duration::from_millis(debounce_ms), ..Input::default() };
        for (index, ms) in changes.into_iter().enumerate() {
            input.observe(index % 2 == 1, start + Duration::from_millis(ms));
        }

        input.settle(start + Duration::from_secs(60));
        input.edges.into()
    }

    #[test]
    fn only_stable_levels_become_edges() {
        assert_eq!(edges(20, [0, 100, 105, 110, 119]), []);
        assert_eq!(edges(20, [0, 100, 105, 110, 130]), [Change::ToHigh, Change::ToLow]);
        assert_eq!(edges(0, [0, 0, 0]), [Change::ToHigh, Change::ToLow]);
    }

    #[test]
    fn oldest_unread_edges_are_lost() {
        let kept = edges(0, 0..18);
        assert_eq!((kept.len(), kept[0], kept[15]), (16, Change::ToLow, Change::ToHigh));
    }
}
