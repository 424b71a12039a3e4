//! The `run` subcommand: reads the sensor, drives the relay and serves HTTP.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant, SystemTime};

use guest_support::http::{Request, Response};
use guest_support::server::serve_beside;
use husk_guest::devices::Output;
use husk_guest::{error, info, warn};

use crate::reading::Reading;
use crate::sensor::Sensor;
use crate::settings::Settings;
use crate::spool::SpoolWriter;
use crate::thermostat::Thermostat;

/// Number of periods without a reading after which the gateway is unhealthy.
const MAX_MISSED_PERIODS: u32 = 3;
/// Time allowed for requests in progress to finish after a stop signal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn run(settings: &Settings) -> Result<(), String> {
    let mut gateway = Gateway::new(settings)?;
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, settings.port))
        .map_err(|error| format!("port {}: {error}; choose another with PORT", settings.port))?;
    info!(
        "on above {}, off below {} degrees; listening on port {}",
        settings.on_above, settings.off_below, settings.port
    );
    let served = serve_beside(
        listener,
        DRAIN_TIMEOUT,
        &mut gateway,
        |gateway, request, _| gateway.answer(request),
        |gateway| {
            let started = Instant::now();
            gateway.sample();
            Some(started + gateway.period)
        },
    );
    let signal = served.map_err(|error| format!("the listener failed: {error}"))?;
    info!("{signal}: {} readings were taken", gateway.readings);
    Ok(())
}

struct Gateway {
    sensor: Sensor,
    thermostat: Thermostat<Output>,
    spool: SpoolWriter,
    period: Duration,
    /// The latest reading and the time it was taken.
    latest_reading: Option<(Reading, Instant)>,
    readings: u64,
    /// Number of failed readings.
    failures: u64,
    /// Number of readings that were dropped instead of shipped.
    lost: u64,
    is_failing: bool,
}

impl Gateway {
    fn new(settings: &Settings) -> Result<Self, String> {
        let relay = Output::open(&settings.relay).map_err(|error| error.to_string())?;
        let thermostat = Thermostat::new(relay, settings.on_above, settings.off_below);
        Ok(Self {
            sensor: Sensor::calibrated(settings)?,
            thermostat: thermostat.map_err(|error| format!("{}: {error}", settings.relay))?,
            spool: SpoolWriter::new(&settings.spool)
                .map_err(|error| format!("{}: {error}", settings.spool.display()))?,
            period: settings.period,
            latest_reading: None,
            readings: 0,
            failures: 0,
            lost: 0,
            is_failing: false,
        })
    }

    /// Takes one reading, updates the relay and spools the result.
    fn sample(&mut self) {
        let read = self.sensor.read();
        let was_on = self.thermostat.is_on();
        let driven = self.thermostat.update(read.as_ref().ok().copied());
        let relay = self.thermostat.is_on();
        if relay != was_on {
            info!("the relay is {}", if relay { "on" } else { "off" });
        }
        let problem = read.as_ref().err().cloned().or(driven.err().map(|error| error.to_string()));
        self.failures += u64::from(problem.is_some());
        // Log only the transitions, not every failed reading.
        match (&problem, self.is_failing) {
            (Some(problem), false) => error!("{problem}; the relay is off until there is a temperature again"),
            (None, true) => info!("it works again"),
            _ => {}
        }
        self.is_failing = problem.is_some();
        let Ok(celsius) = read else { return };
        let reading = Reading { at: SystemTime::now(), celsius, relay };
        self.readings += 1;
        self.latest_reading = Some((reading, Instant::now()));
        match self.spool.put(&reading.line()) {
            Ok(lost) => self.lost += lost as u64,
            Err(error) => {
                if self.lost == 0 {
                    warn!("a reading is lost: {error}");
                }
                self.lost += 1;
            }
        }
    }

    fn is_healthy(&self) -> bool {
        !self.is_failing
            && self
                .latest_reading
                .is_some_and(|(_, at)| at.elapsed() < self.period * MAX_MISSED_PERIODS + Duration::from_secs(1))
    }

    fn answer(&self, request: &Request) -> Response {
        match request.path.as_str() {
            "/healthz" if self.is_healthy() => Response::text(200, "ok\n"),
            "/healthz" => Response::text(503, "there is no temperature\n"),
            "/metrics" => Response::new(200, "text/plain; version=0.0.4; charset=utf-8", self.metrics()),
            _ => Response::status(404),
        }
    }

    /// Returns the metrics in the Prometheus text format.
    fn metrics(&self) -> String {
        let mut text = String::new();
        let mut add = |name: &str, kind: &str, help: &str, value: Option<String>| {
            let _ = write!(text, "# HELP gateway_{name} {help}\n# TYPE gateway_{name} {kind}\n");
            if let Some(value) = value {
                let _ = writeln!(text, "gateway_{name} {value}");
            }
        };
        let celsius =
            self.latest_reading.filter(|_| !self.is_failing).map(|(reading, _)| format!("{:.2}", reading.celsius));
        add("temperature_celsius", "gauge", "The last temperature.", celsius);
        add("relay_on", "gauge", "Whether the relay is on.", Some(u8::from(self.thermostat.is_on()).to_string()));
        add("readings_total", "counter", "Temperatures that were read.", Some(self.readings.to_string()));
        add("failures_total", "counter", "Readings that failed.", Some(self.failures.to_string()));
        add("lost_total", "counter", "Readings that were not shipped.", Some(self.lost.to_string()));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{calibrate, sensor, ship};
    use husk_guest::devices::native;

    const TEMPERATURE: u8 = 0;

    /// Encodes a temperature as the sensor's register: nine bits, in steps of half a degree.
    fn register(celsius: f32) -> u16 {
        (((celsius * 2.0) as i16) << 7).cast_unsigned()
    }

    struct Fixture {
        settings: Settings,
        _dir: tempfile::TempDir,
    }

    fn fixture() -> Fixture {
        let dir = tempfile::tempdir().expect("a directory");
        let place = |name: &str| {
            let place = dir.path().join(name);
            std::fs::create_dir(&place).expect("a directory");
            place
        };
        let defaults = Settings::read(|_| None).expect("usual");
        let (calibration, spool, data) = (place("calibration"), place("spool"), place("data"));
        let settings = Settings { calibration, spool, data, period: Duration::from_millis(10), ..defaults };
        Fixture { settings, _dir: dir }
    }

    fn get(gateway: &Gateway, path: &str) -> (u16, String) {
        let response = gateway.answer(&Request { path: path.into(), ..Request::default() });
        (response.status, String::from_utf8(response.body).expect("text"))
    }

    #[test]
    fn gateway_calibrates_switches_relay_and_ships() {
        let fixture = fixture();
        let settings = Settings { reference: Some(21.5), ..fixture.settings.clone() };
        let (chip, relay) = (native::i2c_registers("bus0", 0x48), native::output("relay-1"));
        chip.set(TEMPERATURE, register(20.5));
        calibrate::run(&settings).expect("the sensor is steady");
        let mut gateway = Gateway::new(&settings).expect("the gateway starts");
        assert_eq!(get(&gateway, "/healthz").0, 503, "nothing was read yet");
        for (celsius, is_on) in [(20.5, false), (25.5, true), (23.5, true), (22.5, false)] {
            chip.set(TEMPERATURE, register(celsius));
            gateway.sample();
            assert_eq!(relay.get(), is_on, "{celsius} plus an offset of 1");
            assert_eq!(get(&gateway, "/healthz").0, 200);
        }
        let (_, metrics) = get(&gateway, "/metrics");
        for line in [
            "gateway_temperature_celsius 23.50",
            "gateway_relay_on 0",
            "gateway_readings_total 4",
            "gateway_failures_total 0",
        ] {
            assert!(metrics.lines().any(|known| known == line), "{line}: {metrics}");
        }
        // The sensor is disconnected while the relay is on.
        chip.set(TEMPERATURE, register(30.0));
        gateway.sample();
        assert!(relay.get());
        native::i2c("bus0", |_, _| Err(husk_guest::devices::I2cError::NotAllowed));
        gateway.sensor = Sensor::calibrated(&settings).expect("it was calibrated");
        gateway.sample();
        assert_eq!((relay.get(), get(&gateway, "/healthz").0), (false, 503));
        let (_, metrics) = get(&gateway, "/metrics");
        assert!(
            metrics.contains("gateway_failures_total 1") && !metrics.contains("gateway_temperature_celsius 31"),
            "{metrics}"
        );
        // The readings are shipped.
        assert_eq!(ship::ship(&settings).expect("room"), 5);
        let shipped = std::fs::read_to_string(settings.data.join("readings.log")).expect("a file");
        let last = shipped.lines().last().expect("a line");
        assert!(last.contains("\"celsius\":31.00,\"relay\":\"on\""), "{last}");
    }

    #[test]
    fn errors_name_the_missing_prerequisite() {
        let fixture = fixture();
        let error = Gateway::new(&fixture.settings).map(drop).expect_err("nothing is claimed");
        assert!(error.contains("gpio.husk.dev/relay-1"), "{error}");
        native::output("relay-1");
        let error = Gateway::new(&fixture.settings).map(drop).expect_err("no bus is claimed");
        assert!(error.contains("i2c.husk.dev/bus0") || error.contains("offset"), "{error}");
        native::i2c_registers("bus0", 0x49);
        let error = Gateway::new(&fixture.settings).map(drop).expect_err("it is not calibrated");
        assert!(error.contains("edge-gateway calibrate"), "{error}");
        assert!(calibrate::run(&fixture.settings).expect_err("it is not there").contains("address not acknowledged"));
        sensor::write_offset(&fixture.settings, 0.0).expect("room");
        assert!(Gateway::new(&fixture.settings).is_ok());
    }
}
