//! A thermostat with hysteresis. The relay turns on above one temperature, and off below another or without a reading.

use embedded_hal::digital::{OutputPin, PinState};

pub(crate) struct Thermostat<R> {
    relay: R,
    on_above: f32,
    off_below: f32,
    is_on: bool,
}

impl<R: OutputPin> Thermostat<R> {
    /// Creates a thermostat and turns the relay off.
    pub(crate) fn new(mut relay: R, on_above: f32, off_below: f32) -> Result<Self, R::Error> {
        relay.set_low()?;
        Ok(Self { relay, on_above, off_below, is_on: false })
    }

    /// Updates the relay from a temperature, which is `None` if the reading failed.
    pub(crate) fn update(&mut self, celsius: Option<f32>) -> Result<(), R::Error> {
        let should_be_on = match celsius {
            Some(celsius) if celsius > self.on_above => true,
            Some(celsius) if celsius >= self.off_below => self.is_on,
            _ => false,
        };
        // Set the pin every time, because an earlier write may have failed.
        self.relay.set_state(PinState::from(should_be_on))?;
        self.is_on = should_be_on;
        Ok(())
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use husk_guest::devices::{Output, native};

    #[test]
    fn relay_switches_with_hysteresis() {
        let line = native::output("relay-1");
        let mut thermostat = Thermostat::new(Output::open("relay-1").expect("claimed"), 26.0, 24.0).expect("it works");
        for (celsius, is_on) in [
            (Some(25.0), false),
            (Some(26.0), false),
            (Some(26.5), true),
            (Some(24.0), true),
            (Some(23.5), false),
            (Some(25.0), false),
            (Some(30.0), true),
            (None, false),
            (Some(25.0), false),
            (Some(f32::NAN), false),
        ] {
            thermostat.update(celsius).expect("it works");
            assert_eq!((line.get(), thermostat.is_on()), (is_on, is_on), "{celsius:?}");
        }
    }
}
