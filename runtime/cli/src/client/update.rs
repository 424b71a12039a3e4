//! `husk update`: installs a new system on a board with A/B slots.

mod upload;

use std::path::Path;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use husk_update::{Install, Phase, Status};
use serde_json::{Value, json};

use super::connection::{Agent, ApiRequest, Connection};
use super::failure::Failure;
use crate::cells::bytes;
use crate::out::{err, out, printable};

const PATH: &str = "/husk/update";
/// Interval at which the progress of an installation is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for one request. The board may verify a whole slot before it responds.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of consecutive attempts of a request that can be repeated safely.
const MAX_ATTEMPTS: u32 = 5;

/// Text that follows the options in `--help`.
pub(super) const HELP: &str = "\
An update is written to the slot that is not running, while pods keep running. After the switch,
the board reboots into it once. It becomes permanent only if the agent, the pods and the uplink
work as before; otherwise the old slot returns.
An interrupted upload or download resumes when you repeat the command.

Examples:
  husk update install update.huskup --kubeconfig pump-3.kubeconfig
  husk update install https://updates.example.com/pi-1.2.0.huskup --stage-only
  husk update switch
  husk update status
  husk update rollback";

/// Arguments of `husk update`.
#[derive(Args, Debug)]
pub(crate) struct Update {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Stage an update and switch to it
    Install {
        /// An update file on this machine, or an HTTP or HTTPS URL from which the board downloads one
        #[arg(value_name = "FILE|URL")]
        source: String,
        /// Accept a version that is older than the running one
        #[arg(long)]
        allow_downgrade: bool,
        /// Do not switch; `husk update switch` does that later
        #[arg(long)]
        stage_only: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show the running version and the state of the latest update
    Status {
        /// Output format
        #[arg(short, long, value_enum, value_name = "FORMAT")]
        output: Option<Format>,
        #[command(flatten)]
        connection: Connection,
    },
    /// Reboot into the staged update, on trial
    Switch(Connection),
    /// Reboot into the previous version
    Rollback(Connection),
    /// Stop a download, and discard it and the staged update
    Cancel(Connection),
    /// Let a verified board open its data after a change of its firmware or its Secure Boot keys
    PrepareFirmware {
        /// End the preparation
        #[arg(long)]
        cancel: bool,
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Json,
}

impl Update {
    /// Runs the subcommand.
    pub(super) async fn run(self) -> Result<(), Failure> {
        match self.action {
            Action::Install { source, allow_downgrade, stage_only, connection } => {
                let agent = connection.agent();
                match stage(&agent, &source, allow_downgrade).await {
                    Ok(true) if !stage_only => switch(&agent).await?,
                    Ok(_) => {}
                    Err(Failure::Server(status)) if status.reason == "AlreadyExists" => out(printable(&status.message)),
                    Err(failure) => return Err(failure),
                }
            }
            Action::Status { output, connection } => {
                let status = send(&connection.agent(), ApiRequest::get(PATH)).await?;
                match output {
                    Some(Format::Json) => out(format_args!("{status:#}")),
                    None => out(describe(&decode(status)?)),
                }
            }
            Action::Switch(connection) => switch(&connection.agent()).await?,
            Action::Rollback(connection) => {
                let status = post(&connection.agent(), "rollback", &Value::Null).await?;
                let previous = status.other_version.map(|version| format!(", {version}")).unwrap_or_default();
                out(format_args!("rebooting into the previous version{previous}"));
            }
            Action::Cancel(connection) => {
                post(&connection.agent(), "cancel", &Value::Null).await?;
                out("no update is pending");
            }
            Action::PrepareFirmware { cancel, connection } => {
                let (action, result) = match cancel {
                    false => ("prepare-firmware", "prepared for one change of the firmware within 7 days"),
                    true => ("cancel-firmware", "the data opens only with the present Secure Boot keys"),
                };
                post(&connection.agent(), action, &Value::Null).await?;
                out(result);
            }
        }
        Ok(())
    }
}

/// Delivers and stages an update. Returns `false` if the board already runs it.
async fn stage(agent: &Agent, source: &str, allow_downgrade: bool) -> Result<bool, Failure> {
    let url = source.contains("://").then(|| source.to_owned());
    if url.is_none() {
        upload::upload(agent, Path::new(source), allow_downgrade).await?;
    }
    // The switch is a separate request, because the reboot would otherwise hide the result of this one.
    let mut status = post(agent, "install", &json!(Install { url, allow_downgrade, stage_only: true })).await?;
    let mut reported = None;
    while status.phase.is_in_progress() {
        let tenths = status.bytes_done.zip(status.bytes_total).and_then(|(done, total)| (done * 10).checked_div(total));
        let step = Some((status.phase, tenths, status.message.clone()));
        if let Some(progress) = progress(&status).or_else(|| status.message.clone()).filter(|_| step != reported) {
            err(format_args!("{}: {}", status.phase, printable(&progress)));
            reported = step;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        status = poll(agent).await?;
    }
    let message = status.message.as_deref().unwrap_or("the update was cancelled");
    match (status.phase, &status.target) {
        (Phase::Staged, Some(target)) => {
            let file = file(&status).map(|file| format!(" ({file})")).unwrap_or_default();
            out(format_args!("staged version {target} in slot {}{file}", status.slot.other()));
        }
        (Phase::Committed, _) if status.message.is_some() => out(printable(message)),
        (Phase::Failed, _) => return Err(Failure::other(message)),
        _ => return Err(Failure::other("the update was cancelled or interrupted; repeat the command to resume")),
    }
    Ok(status.phase == Phase::Staged)
}

async fn switch(agent: &Agent) -> Result<(), Failure> {
    let asked = std::time::Instant::now();
    let target = match post(agent, "switch", &Value::Null).await {
        Ok(status) => status.target,
        // Modules that arrived after the update was staged can take longer to compile than a request may.
        Err(_)
            if asked.elapsed() >= TIMEOUT && poll(agent).await.is_ok_and(|status| status.phase == Phase::Staging) =>
        {
            out("the board is compiling modules, and then reboots; `husk update status` shows the result");
            return Ok(());
        }
        Err(failure) => return Err(failure),
    };
    let target = target.map_or_else(|| "the update".to_owned(), |version| format!("version {version}"));
    out(format_args!("rebooting to try {target}; `husk update status` shows the result"));
    Ok(())
}

/// Returns the status, tolerating a short outage.
async fn poll(agent: &Agent) -> Result<Status, Failure> {
    let mut attempts = 1;
    loop {
        match send(agent, ApiRequest::get(PATH)).await {
            Err(Failure::Other(_)) if attempts < MAX_ATTEMPTS => attempts += 1,
            Err(Failure::Other(cause)) => {
                let remedy = "the board continues to stage the update; check it with `husk update status`";
                return Err(Failure::Other(format!("{cause}\n{remedy}")));
            }
            result => return decode(result?),
        }
        tokio::time::sleep(POLL_INTERVAL * attempts).await;
    }
}

async fn post(agent: &Agent, action: &str, body: &Value) -> Result<Status, Failure> {
    decode(send(agent, ApiRequest::with("POST", format!("{PATH}/{action}"), body)).await?)
}

async fn send(agent: &Agent, request: ApiRequest<'_>) -> Result<Value, Failure> {
    let timed_out = |_| Failure::other(format_args!("the board did not respond within {} s", TIMEOUT.as_secs()));
    tokio::time::timeout(TIMEOUT, agent.json(request)).await.map_err(timed_out)?
}

fn decode(status: Value) -> Result<Status, Failure> {
    serde_json::from_value(status)
        .map_err(|error| Failure::Other(format!("cannot read the board's status: {error}; use a newer husk")))
}

fn progress(status: &Status) -> Option<String> {
    Some(format!("{} of {}", bytes(status.bytes_done?), bytes(status.bytes_total?)))
}

/// Returns the kind and the size of the update's file.
fn file(status: &Status) -> Option<String> {
    Some(format!("{}, {}", if status.delta? { "delta" } else { "full" }, bytes(status.file_size?)))
}

fn describe(status: &Status) -> String {
    let fields = [
        ("Board:", Some(status.board.clone())),
        ("Running:", Some(format!("{} in slot {}", status.version, status.slot))),
        ("Other slot:", status.other_version.as_ref().map(ToString::to_string)),
        ("Phase:", Some(status.phase.to_string())),
        ("Update:", status.target.as_ref().map(ToString::to_string)),
        ("File:", file(status)),
        ("Progress:", progress(status)),
        ("Message:", status.message.clone()),
    ];
    let lines = fields.into_iter().filter_map(|(label, value)| Some(format!("{label:<12}{}", printable(&value?))));
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_shows_size_of_delta() {
        let status = json!({
            "board": "virt", "version": "1.0.0", "slot": "A", "phase": "Downloading", "target": "1.1.0",
            "bytesDone": 1024, "bytesTotal": 3072, "fileSize": 3072, "delta": true, "addedLater": 1,
        });
        let expected = "Board:      virt\nRunning:    1.0.0 in slot A\nPhase:      Downloading\nUpdate:     1.1.0\n\
                        File:       delta, 3.0 KiB\nProgress:   1.0 KiB of 3.0 KiB";
        assert_eq!(describe(&decode(status).expect("a status")), expected);
    }
}
