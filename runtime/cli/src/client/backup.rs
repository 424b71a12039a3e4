//! `husk backup` and `husk restore`.

mod earlier;
mod output;
mod spool;
mod stream;

use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use husk_agent::{BackupSummary, ClaimData, verify_backup};
use serde_json::Value;

use self::output::{Output, set_aside};
use self::spool::Spool;
use self::stream::{CopyError, copy_verified, download};
use super::connection::{Agent, ApiRequest, Connection};
use super::failure::Failure;
use super::upload::{in_time, post_file};
use crate::out::{err, out, printable};

const RESTORE_PATH: &str = "/husk/restore";
/// The file name that stands for standard input or output.
const STDIO: &str = "-";
/// Timeout for one request while the agent restarts.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Exit code for a usable backup that lacks some of the node's data.
const INCOMPLETE: u8 = 3;
/// Start of the warning with which an agent up to release 6 reports that it has discarded all images and bundles.
const DISCARDED_IMAGES: &str = "images are not restored";

/// Text that follows the options in `--help`.
pub(super) const HELP: &str = "\
A backup holds the node's objects, the state of its pods, the files of its claims, its images and its bundles.
It also holds all Secrets and the node's keys, unencrypted: store it like a password.
The exit code is 3 if the backup is usable, but it or the restored node lacks data.

Examples:
  husk backup pump-3.tar.gz --kubeconfig pump-3.kubeconfig
  husk restore pump-3.tar.gz --check
  husk restore pump-3.tar.gz --kubeconfig replacement.kubeconfig";

/// Arguments of `husk backup`.
#[derive(Args, Debug)]
pub(crate) struct Backup {
    /// The file to write, or - for standard output; an earlier file with data that the new one lacks is kept as FILE.~N~
    file: PathBuf,
    /// Include the files of PersistentVolumeClaims, which is the default
    #[arg(long, conflicts_with = "no_claims")]
    claims: bool,
    /// Omit the files of PersistentVolumeClaims
    #[arg(long)]
    no_claims: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Arguments of `husk restore`.
#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// A file from `husk backup`, or - for standard input
    file: PathBuf,
    /// Replace the workloads and data that the node already has
    #[arg(long)]
    force: bool,
    /// Only verify and describe the file; needs no agent
    #[arg(long, conflicts_with = "force")]
    check: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Backup {
    /// Runs the subcommand.
    pub(super) async fn run(self) -> Result<(), Failure> {
        let failed = |error| file_error(&self.file, &error);
        let mut output = Output::open(&self.file).map_err(failed)?;

        let path = format!("/husk/backup?claims={}&compact=true", self.claims || !self.no_claims);
        let request = ApiRequest { method: "POST", ..ApiRequest::get(path) };
        let body = in_time(self.connection.agent().open(request)).await?.map_err(explain)?.into_body();
        let (copied, output) = download(body, move |input| (copy_verified(input, output.writer()), output)).await?;
        let summary = copied.map_err(|error| match error {
            CopyError::Input(error) => Failure::Other(format!("the backup is unusable: {error}; see the agent's log")),
            CopyError::Output(error) => failed(error),
        })?;
        let missing = report(&summary, summary.unproven.clone());

        if self.file != Path::new(STDIO)
            && let Some(reason) = earlier::reason_to_keep(&self.file, &summary)
            && let Some(kept) = set_aside(&self.file).map_err(failed)?
        {
            err(format_args!("the earlier file is kept as {}, because {}", kept.display(), printable(&reason)));
        }
        output.commit(&self.file).map_err(failed)?;

        if self.file != Path::new(STDIO) {
            out(format_args!("wrote {}: {}", self.file.display(), describe(&summary)));
        }
        conclude(&missing)
    }
}

impl Restore {
    /// Runs the subcommand.
    pub(super) async fn run(self) -> Result<(), Failure> {
        let (summary, file) = self.verify()?;

        // In a restore, the agent decides which images it accepts.
        let unproven = if self.check { summary.unproven.clone() } else { Vec::new() };
        let mut missing = report(&summary, [summary.omitted_claims(), unproven].concat());
        if self.check {
            let verdict = if missing.is_empty() { "intact" } else { "usable but incomplete" };
            out(format_args!("{} is {verdict}: {}", self.file.display(), describe(&summary)));
            return conclude(&missing);
        }

        // The agent checks this too, but only after the upload has begun.
        let agent = self.connection.agent();
        let status = in_time(agent.json(ApiRequest::get(RESTORE_PATH))).await?.map_err(explain)?;
        if let Some(conflict) = status["conflict"].as_str().filter(|_| !self.force) {
            return Err(Failure::other(conflict));
        }

        let started =
            post_file(&agent, &format!("{RESTORE_PATH}?force={}", self.force), "application/gzip", file).await?;
        let messages = |list: &str| started[list].as_array().into_iter().flatten().filter_map(Value::as_str);
        let (discarded, warnings): (Vec<_>, Vec<_>) =
            messages("warnings").partition(|message| message.starts_with(DISCARDED_IMAGES));
        warnings.into_iter().for_each(warn);
        for message in messages("missing").chain(discarded) {
            if !missing.iter().any(|known| known == message) {
                report_missing(message);
                missing.push(message.to_owned());
            }
        }

        err("the agent has verified the backup, and restarts to apply it");
        in_time(wait_for_outcome(&agent, &started)).await??;
        out(format_args!("restored {}", describe(&summary)));
        err("if kubectl now rejects the node's certificate, run `husk kubeconfig` again");
        conclude(&missing)
    }

    /// Verifies the backup. Returns its summary and, for an upload, its content.
    fn verify(&self) -> Result<(BackupSummary, Box<dyn Read>), Failure> {
        let name = self.file.display();
        let unusable = |error| Failure::Other(format!("{name}: not a usable backup: {error}; use another file"));

        if self.file != Path::new(STDIO) {
            let failed = |error| file_error(&self.file, &error);
            let mut file = self.open().map_err(failed)?;
            let summary = verify_backup(&mut file).map_err(unusable)?;
            file.rewind().map_err(failed)?;
            return Ok((summary, Box::new(file)));
        }
        if self.check {
            return Ok((verify_backup(&mut io::stdin()).map_err(unusable)?, Box::new(io::empty())));
        }

        let dir = std::env::temp_dir();
        let failed = |error| Failure::Other(format!("{}: {error}; set TMPDIR to another directory", dir.display()));
        let mut spool = Spool::new_in(&dir).map_err(failed)?;
        let summary = copy_verified(&mut io::stdin(), &mut spool).map_err(|error| match error {
            CopyError::Input(error) => unusable(error),
            CopyError::Output(error) => failed(error),
        })?;
        spool.rewind().map_err(failed)?;
        Ok((summary, Box::new(spool)))
    }

    fn open(&self) -> io::Result<File> {
        match self.file.metadata()?.is_file() {
            true => File::open(&self.file),
            false => Err(io::Error::other("it is not a regular file; name one, or use - for standard input")),
        }
    }
}

async fn wait_for_outcome(agent: &Agent, started: &Value) -> Result<(), Failure> {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        match tokio::time::timeout(POLL_TIMEOUT, agent.json(ApiRequest::get(RESTORE_PATH))).await {
            Ok(Ok(status)) if status["last"]["id"] == started["id"] => {
                return status["last"]["error"].as_str().map_or(Ok(()), |error| Err(Failure::other(error)));
            }
            Ok(Ok(status)) if status["instance"].is_string() && status["instance"] != started["instance"] => {
                return Err(Failure::other(
                    "the agent has restarted without applying the backup; check its log and its disk, and try again",
                ));
            }
            Ok(Err(Failure::Server(status))) if matches!(status.code, 401 | 403) => {
                return Err(Failure::other("the restored node does not accept these credentials; use the backup's"));
            }
            _ => {}
        }
    }
}

/// Prints the data that a backup lacks, and its other warnings. Returns the former, which `further` extends.
fn report(summary: &BackupSummary, further: Vec<String>) -> Vec<String> {
    let (unreadable, others) = summary.warnings.split_at(summary.missing);
    let missing = [unreadable.to_vec(), further].concat();
    missing.iter().map(String::as_str).for_each(report_missing);
    others.iter().map(String::as_str).for_each(warn);

    for claim in summary.volumes.iter().filter(|claim| claim.data == ClaimData::External) {
        warn(&format!("the volume of the claim {} is not part of the node's data; copy it separately", claim.name));
    }
    missing
}

fn report_missing(message: &str) {
    err(format_args!("Missing: {}", printable(message)));
}

fn conclude(missing: &[String]) -> Result<(), Failure> {
    if missing.is_empty() {
        return Ok(());
    }

    warn("the backup lacks the data that is listed as missing; keep the old disk and earlier backups");
    Err(Failure::Exit(INCOMPLETE))
}

fn describe(summary: &BackupSummary) -> String {
    let BackupSummary { objects, node, created, .. } = summary;
    let claims = if summary.claims { "with" } else { "without" };
    printable(&format!("{objects} objects of node {node} as of {created}, {claims} the data of claims")).to_string()
}

fn warn(message: &str) {
    err(format_args!("Warning: {}", printable(message)));
}

fn explain(failure: Failure) -> Failure {
    match failure {
        Failure::Server(status) if status.code == 404 => Failure::other("this node has no backups; upgrade its agent"),
        other => other,
    }
}

fn file_error(path: &Path, error: &io::Error) -> Failure {
    Failure::Other(format!("{}: {error}", path.display()))
}
