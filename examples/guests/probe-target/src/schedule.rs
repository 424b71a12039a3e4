//! The schedules that determine when the server is healthy.

use std::time::Duration;

use guest_support::duration;

/// The usage text.
pub(crate) const USAGE: &str = "\
usage: probe-target [OPTIONS]            serve /startup, /healthz, /readyz, /status
       probe-target check [startup|healthz|readyz] [--port PORT]
                                         query this pod's server; exit 0 if healthy, else 1
  --port PORT           port to listen on (default 8080, or PORT)
  --start-after TIME    all endpoints fail until TIME has passed (default 0s)
  --healthy-for TIME    /healthz succeeds for TIME after startup, then fails (default: forever)
  --then-for TIME       /healthz fails for TIME, then succeeds again (default: forever)
  --ready-after TIME    /readyz succeeds only from TIME after startup
  --ready-for TIME      ... and then for TIME (default: forever)
  --unready-for TIME    /readyz fails for TIME, then succeeds again (default: forever)
  --repeat              repeat both schedules
  --delay TIME          delay every response by TIME
  --stop-takes TIME     delay between the stop signal and the exit (default 0s)
  --ignore-stop         ignore stop signals and wait for KILL
  --exit-code CODE      exit code after a stop (default 0)
TIME is 500ms, 30s, 1m30s, 2h";

/// A health schedule: failing for `after`, then healthy for `good`, then failing for `bad`.
#[derive(Clone, Copy, Debug, Default)]
struct Schedule {
    after: Duration,
    good: Option<Duration>,
    bad: Option<Duration>,
}

impl Schedule {
    fn is_good(&self, age: Duration, repeats: bool) -> bool {
        let Some(mut age) = age.checked_sub(self.after) else { return false };
        let Some(good) = self.good else { return true };
        let Some(bad) = self.bad else { return age < good };
        let cycle = good + bad;
        if repeats && !cycle.is_zero() {
            age = Duration::from_nanos((age.as_nanos() % cycle.as_nanos()) as u64);
        }
        age < good || age >= cycle
    }
}

/// The server's scripted behaviour.
#[derive(Debug)]
pub(crate) struct Script {
    pub(crate) port: u16,
    pub(crate) delay: Duration,
    pub(crate) stop_delay: Duration,
    pub(crate) ignores_stop: bool,
    pub(crate) exit_code: u8,
    start_after: Duration,
    live: Schedule,
    ready: Schedule,
    repeats: bool,
}

impl Script {
    pub(crate) fn parse(args: &[String]) -> Result<Script, String> {
        let mut script = Script {
            port: port(&std::env::var("PORT").unwrap_or_else(|_| "8080".to_owned()))?,
            delay: Duration::ZERO,
            stop_delay: Duration::ZERO,
            ignores_stop: false,
            exit_code: 0,
            start_after: Duration::ZERO,
            live: Schedule::default(),
            ready: Schedule::default(),
            repeats: false,
        };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let (name, attached) =
                arg.split_once('=').map_or((arg.as_str(), None), |(name, value)| (name, Some(value)));
            let mut value =
                || attached.or_else(|| args.next().map(String::as_str)).ok_or(format!("{name} needs a value"));
            match name {
                "--port" => script.port = port(value()?)?,
                "--start-after" => script.start_after = duration::parse(value()?)?,
                "--healthy-for" => script.live.good = Some(duration::parse(value()?)?),
                "--then-for" => script.live.bad = Some(duration::parse(value()?)?),
                "--ready-after" => script.ready.after = duration::parse(value()?)?,
                "--ready-for" => script.ready.good = Some(duration::parse(value()?)?),
                "--unready-for" => script.ready.bad = Some(duration::parse(value()?)?),
                "--repeat" => script.repeats = true,
                "--delay" => script.delay = duration::parse(value()?)?,
                "--stop-takes" => script.stop_delay = duration::parse(value()?)?,
                "--ignore-stop" => script.ignores_stop = true,
                "--exit-code" => {
                    let code = value()?;
                    script.exit_code =
                        code.parse().map_err(|_| format!("'{code}' is not a valid exit code: use 0 to 255"))?;
                }
                _ => return Err(format!("{name}: unknown argument")),
            }
        }
        Ok(script)
    }

    /// Returns whether an endpoint is healthy at the given uptime, or `None` if there is no such endpoint.
    pub(crate) fn is_healthy(&self, endpoint: &str, age: Duration) -> Option<bool> {
        let schedule = match endpoint {
            "startup" => &Schedule::default(),
            "healthz" => &self.live,
            "readyz" => &self.ready,
            _ => return None,
        };
        let since_start = age.checked_sub(self.start_after);
        Some(since_start.is_some_and(|since| schedule.is_good(since, self.repeats)))
    }

    pub(crate) fn describe(&self, age: Duration) -> String {
        let mut text = format!("age {:.1} s\n", age.as_secs_f64());
        for endpoint in ["startup", "healthz", "readyz"] {
            let is_healthy = self.is_healthy(endpoint, age) == Some(true);
            text.push_str(&format!("{endpoint} {}\n", if is_healthy { "ok" } else { "failing" }));
        }
        text
    }
}

pub(crate) fn port(text: &str) -> Result<u16, String> {
    text.parse().ok().filter(|port| *port > 0).ok_or_else(|| format!("'{text}' is not a valid port: use 1 to 65535"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy(args: &str, endpoint: &str, seconds: &[u64]) -> Vec<bool> {
        let args: Vec<String> = args.split_whitespace().map(str::to_owned).collect();
        let script = Script::parse(&args).unwrap();
        seconds.iter().map(|age| script.is_healthy(endpoint, Duration::from_secs(*age)).unwrap()).collect()
    }

    #[test]
    fn health_follows_the_schedule() {
        assert_eq!(healthy("", "healthz", &[0, 1000]), [true, true]);
        assert_eq!(healthy("--start-after 5s", "startup", &[4, 5]), [false, true]);
        let args = "--start-after 5s --healthy-for 30s --then-for 10s";
        assert_eq!(
            healthy(args, "healthz", &[4, 5, 34, 35, 44, 45, 80]),
            [false, true, true, false, false, true, true]
        );
        assert_eq!(healthy(args, "readyz", &[4, 5, 40]), [false, true, true]);
        assert_eq!(healthy("--healthy-for 3s", "healthz", &[2, 3, 300]), [true, false, false]);
        assert_eq!(
            healthy("--healthy-for 2s --then-for 1s --repeat", "healthz", &[0, 2, 3, 5]),
            [true, false, true, false]
        );
        assert_eq!(healthy("--ready-after 2s --ready-for 2s", "readyz", &[1, 2, 4]), [false, true, false]);
    }

    #[test]
    fn errors_name_the_invalid_argument() {
        for (arg, part) in [
            ("--port=0", "'0' is not a valid port"),
            ("--delay=x", "'x' is not a valid duration"),
            ("--no", "--no: unknown"),
            ("--exit-code=300", "'300'"),
        ] {
            let message = Script::parse(&[arg.to_owned()]).unwrap_err();
            assert!(message.contains(part), "{message}");
        }
    }
}
