//! `husk backup` and `husk restore`.

use std::fs::File;
use std::io::{self, IsTerminal as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use http_body_util::BodyExt as _;
use husk_agent::internal::{BackupSummary, verify_backup};
use serde_json::Value;
use tempfile::NamedTempFile;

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

/// Text that follows the options in `--help`.
pub(super) const HELP: &str = "\
A backup holds the node's objects, the state of its pods, its images and its bundles.
It also holds all Secrets and the node's keys, unencrypted: store it like a password.

Examples:
  husk backup pump-3.tar.gz --claims --kubeconfig pump-3.kubeconfig
  husk restore pump-3.tar.gz --check
  husk restore pump-3.tar.gz --kubeconfig replacement.kubeconfig";

/// Arguments of `husk backup`.
#[derive(Args, Debug)]
pub(crate) struct Backup {
    /// The file to write, or - for standard output; it is replaced only by a complete backup
    file: PathBuf,
    /// Include the data of PersistentVolumeClaims
    #[arg(long)]
    claims: bool,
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
        let mut file = self.temporary_file().map_err(failed)?;

        let path = format!("/husk/backup?claims={}", self.claims);
        let request = ApiRequest { method: "POST", ..ApiRequest::get(path) };
        let mut body = in_time(self.connection.agent().open(request)).await?.map_err(explain)?.into_body();
        while let Some(frame) = in_time(body.frame()).await? {
            let frame = frame.map_err(|error| Failure::Other(format!("the download failed: {error}; try again")))?;
            file.write_all(&frame.into_data().unwrap_or_default()).map_err(failed)?;
        }
        let incomplete = |error| Failure::Other(format!("the backup is unusable: {error}; see the agent's log"));
        let summary = verify(file.as_file()).map_err(incomplete)?;

        if self.file == Path::new(STDIO) {
            let mut stdout = io::stdout().lock();
            return io::copy(&mut file, &mut stdout).and_then(|_| stdout.flush()).map_err(failed);
        }
        file.as_file().sync_all().map_err(failed)?;
        file.persist(&self.file).map_err(|error| failed(error.error))?;
        out(format_args!("wrote {}: {}", self.file.display(), describe(&summary)));
        Ok(())
    }

    fn temporary_file(&self) -> io::Result<NamedTempFile> {
        match self.file == Path::new(STDIO) {
            true if io::stdout().is_terminal() => Err(io::Error::other("standard output is a terminal; name a file")),
            true => NamedTempFile::new(),
            false if self.file.symlink_metadata().is_ok_and(|existing| !existing.is_file()) => {
                Err(io::Error::other("it is not a regular file; name one, or use - for standard output"))
            }
            false => NamedTempFile::new_in(std::path::absolute(&self.file)?.with_file_name("")),
        }
    }
}

impl Restore {
    /// Runs the subcommand.
    pub(super) async fn run(self) -> Result<(), Failure> {
        let name = self.file.display();
        let file = self.open().map_err(|error| file_error(&self.file, &error))?;
        let unusable = |error| Failure::Other(format!("{name}: not a usable backup: {error}; use another file"));
        let summary = verify(&file).map_err(unusable)?;
        if self.check {
            out(format_args!("{name} is intact: {}", describe(&summary)));
            return Ok(());
        }

        // The agent checks this too, but only after the upload has begun.
        let agent = self.connection.agent();
        let status = in_time(agent.json(ApiRequest::get(RESTORE_PATH))).await?.map_err(explain)?;
        if let Some(conflict) = status["conflict"].as_str().filter(|_| !self.force) {
            return Err(Failure::other(conflict));
        }

        let started =
            post_file(&agent, &format!("{RESTORE_PATH}?force={}", self.force), "application/gzip", &file).await?;
        started["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str).for_each(warn);
        err("the agent has verified the backup, and restarts to apply it");
        in_time(wait_for_outcome(&agent, &started["id"])).await??;
        out(format_args!("restored {}", describe(&summary)));
        Ok(())
    }

    /// Returns a file that can be read twice.
    fn open(&self) -> io::Result<File> {
        if self.file == Path::new(STDIO) {
            let mut copy = tempfile::tempfile()?;
            return io::copy(&mut io::stdin().lock(), &mut copy).map(|_| copy);
        }
        match self.file.metadata()?.is_file() {
            true => File::open(&self.file),
            false => Err(io::Error::other("it is not a regular file; name one, or use - for standard input")),
        }
    }
}

async fn wait_for_outcome(agent: &Agent, id: &Value) -> Result<(), Failure> {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        match tokio::time::timeout(POLL_TIMEOUT, agent.json(ApiRequest::get(RESTORE_PATH))).await {
            Ok(Ok(status)) if status["last"]["id"] == *id => {
                return status["last"]["error"].as_str().map_or(Ok(()), |error| Err(Failure::other(error)));
            }
            Ok(Err(Failure::Server(status))) if matches!(status.code, 401 | 403) => {
                return Err(Failure::other("the restored node does not accept these credentials; use the backup's"));
            }
            _ => {}
        }
    }
}

/// Verifies a backup, prints its warnings and rewinds the file.
fn verify(mut file: &File) -> io::Result<BackupSummary> {
    file.rewind()?;
    let summary =
        verify_backup(&mut file).map_err(|error| io::Error::other(printable(&error.to_string()).to_string()))?;
    summary.warnings.iter().map(String::as_str).for_each(warn);
    file.rewind().map(|()| summary)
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
