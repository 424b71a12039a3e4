//! `husk time`: shows the node's clock, and sets the clock of a board.

use clap::{Args, Subcommand, ValueEnum};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::connection::{ApiRequest, Connection};
use super::failure::Failure;
use crate::out::{out, printable};

const PATH: &str = "/husk/time";

/// Text that follows the options in `--help`.
pub(super) const HELP: &str = "\
Only the clock of a board can be set. A time server replaces that time at its next poll.

Examples:
  husk time status
  husk time set now                           copy this machine's time
  husk time set 2027-03-01T14:30:00+01:00";

/// Arguments of `husk time`.
#[derive(Args, Debug)]
pub(crate) struct Time {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the node's time, and whether it is known to be right
    Status {
        /// Output format
        #[arg(short, long, value_enum, value_name = "FORMAT")]
        output: Option<Format>,
        #[command(flatten)]
        connection: Connection,
    },
    /// Set the clock of a board
    Set {
        /// `now` for this machine's time, or a time such as 2027-03-01T14:30:00Z
        #[arg(value_parser = parse_time)]
        time: Timestamp,
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Json,
}

impl Time {
    /// Sends the request and prints the state of the clock after it.
    pub(super) async fn run(self) -> Result<(), Failure> {
        let (request, connection, output) = match self.action {
            Action::Status { output, connection } => (ApiRequest::get(PATH), connection, output),
            Action::Set { time, connection } => {
                (ApiRequest::with("PUT", PATH, &json!({"now": time.to_string()})), connection, None)
            }
        };
        let status = connection.agent().json(request).await?;
        match output {
            Some(Format::Json) => out(format_args!("{status:#}")),
            None => lines(&status).iter().for_each(out),
        }
        Ok(())
    }
}

fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    if text != "now" {
        return text.parse().map_err(|_| "expected `now`, or a time with a UTC offset such as 2027-03-01T14:30:00Z");
    }
    #[cfg(target_os = "linux")]
    let own = husk_node::host::time::status();
    // On a board's console, `now` would declare the wrong time to be right.
    #[cfg(target_os = "linux")]
    if !own.known && own.source != husk_node::host::time::TimeSource::Host {
        return Err("this machine does not know the time; give one such as 2027-03-01T14:30:00Z");
    }
    Ok(Timestamp::now())
}

fn lines(status: &Value) -> Vec<String> {
    let known = if status["known"] == true { "yes" } else { "no" };
    let known = format!("{known}, {}", status["message"].as_str().unwrap_or_default());
    let fields = [
        ("Time:", status["now"].as_str()),
        ("Known:", Some(known.as_str())),
        ("Server:", status["server"].as_str()),
        ("Last set:", status["lastSync"].as_str()),
        ("Problem:", status["error"].as_str()),
    ];
    fields.into_iter().filter_map(|(label, value)| Some(format!("{label:<10}{}", printable(value?)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_needs_a_utc_offset() {
        assert_eq!(parse_time("2027-03-01T14:30:00+01:00"), parse_time("2027-03-01T13:30:00Z"));
        assert!(parse_time("2027-03-01T13:30:00Z").is_ok());
        for invalid in ["2027-03-01T14:30:00", "2027-02-30T00:00:00Z", "14:30", ""] {
            assert!(parse_time(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn absent_fields_are_omitted() {
        let status = json!({"now": "2026-01-01T00:00:09.000Z", "known": false, "message": "not set", "server": null});
        assert_eq!(lines(&status), ["Time:     2026-01-01T00:00:09.000Z", "Known:    no, not set"]);
    }
}
