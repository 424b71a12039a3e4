//! `husk delete`: deletes objects. Pods terminate within their grace period.

use clap::Args;
use husk_api::static_pod::FILE_ANNOTATION;
use husk_api::view;
use serde_json::{Value, json};

use super::connection::{Agent, ApiRequest, Connection};
use super::duration::{DurationArg, with_timeout};
use super::failure::{Failure, for_each_reporting};
use super::files::named;
use super::follow::until_gone;
use super::output::{OutputFormat, line, text};
use super::resource_args::{ResourceArgs, ScopedTarget};
use super::target::Target;
use crate::out::{err, printable};

/// Arguments of `husk delete`.
#[derive(Args, Debug)]
pub(crate) struct Delete {
    #[command(flatten)]
    choice: ResourceArgs,
    /// Delete all objects of the given types
    #[arg(long)]
    all: bool,
    /// Seconds allowed for graceful termination (default: the pod's own grace period)
    #[arg(long, value_name = "SECONDS", default_value_t = -1, hide_default_value = true, allow_negative_numbers = true)]
    grace_period: i64,
    /// Same as --grace-period=1
    #[arg(long, conflicts_with = "grace_period")]
    now: bool,
    /// Delete immediately, with no grace period and without waiting
    #[arg(long)]
    force: bool,
    /// Wait until the objects are gone (default: true, unless --force is given)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    wait: Option<bool>,
    /// Maximum time to wait; 0 waits indefinitely
    #[arg(long, value_name = "TIME", default_value = "0s", hide_default_value = true, allow_hyphen_values = true)]
    timeout: DurationArg,
    /// Treat "not found" as success
    #[arg(long)]
    ignore_not_found: bool,
    /// Cascading strategy: background, foreground or orphan
    #[arg(long, value_name = "MODE", value_parser = ["background", "foreground", "orphan"], default_value = "background", hide = true)]
    cascade: String,
    /// `server`: validate on the server without deleting anything
    #[arg(long, value_name = "MODE", value_parser = ["none", "server"], default_value = "none")]
    dry_run: String,
    /// Output format: `name` prints only the names of the deleted objects
    #[arg(short, long, value_name = "FORMAT", value_parser = OutputFormat::parse)]
    output: Option<OutputFormat>,
    #[command(flatten)]
    connection: Connection,
}

impl Delete {
    /// Deletes the objects and waits until they are gone.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        if self.output.as_ref().is_some_and(|form| *form != OutputFormat::Name) {
            return Err(Failure::other("unexpected -o output mode. We only support '-o name'"));
        }
        let agent = self.connection.agent();
        let chosen = self.choice.objects(&agent, self.all).await?;
        if chosen.is_empty() {
            line("No resources found")?;
        }
        if self.force {
            err(
                "Warning: Immediate deletion does not wait for confirmation that the running resource has been terminated. The resource may continue to run on the cluster indefinitely.",
            );
        }
        let mut deleting = Vec::new();
        let deleted = for_each_reporting(chosen, async |(target, namespace): ScopedTarget| {
            match self.delete(&agent, &target, namespace.as_deref()).await {
                Ok(uid) => {
                    self.print_deleted(&target)?;
                    deleting.push((target, namespace, uid));
                    Ok(())
                }
                Err(error) if error.is_not_found() && (self.ignore_not_found || self.selects_many()) => Ok(()),
                Err(error) => Err(error),
            }
        })
        .await;
        let waits = self.wait.unwrap_or(!(self.force && self.grace() == Some(0))) && self.dry_run == "none";
        if waits {
            let all = async {
                for (target, namespace, uid) in &deleting {
                    until_gone(&agent, target, namespace.as_deref(), uid).await?;
                }
                Ok(())
            };
            let timeout = self.timeout.or_forever();
            with_timeout(timeout, all, || Failure::other("timed out waiting for the condition")).await?;
        }
        deleted
    }

    fn selects_many(&self) -> bool {
        self.all || !self.choice.selectors.is_empty()
    }

    /// Returns the requested grace period, or `None` to use the object's own.
    fn grace(&self) -> Option<i64> {
        match self.grace_period {
            _ if self.now => Some(1),
            ..0 if self.force => Some(0),
            ..0 => None,
            // Immediate deletion does not confirm that the containers have stopped, so it requires `--force`.
            0 if !self.force => Some(1),
            seconds => Some(seconds),
        }
    }

    /// Deletes an object and returns its UID, which distinguishes it from a later object of the same name.
    async fn delete(&self, agent: &Agent, target: &Target, namespace: Option<&str>) -> Result<Value, Failure> {
        let policy = match self.cascade.as_str() {
            "foreground" => "Foreground",
            "orphan" => "Orphan",
            _ => "Background",
        };
        let mut options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": policy});
        if let Some(grace) = self.grace() {
            options["gracePeriodSeconds"] = grace.into();
        }
        if self.dry_run == "server" {
            options["dryRun"] = json!(["All"]);
        }
        let response = agent.json(ApiRequest::with("DELETE", target.path(namespace), &options)).await?;
        if let Some(file) = view::meta(&response).annotations().get(FILE_ANNOTATION) {
            err(format_args!(
                "Warning: this static pod keeps running; to replace or stop it, change {}",
                printable(file)
            ));
        }

        // The response is either the object or a `Status`.
        let uid = if response["kind"] == "Status" { &response["details"]["uid"] } else { &response["metadata"]["uid"] };
        Ok(text(uid).into())
    }

    fn print_deleted(&self, target: &Target) -> Result<(), Failure> {
        let name = target.name.as_deref().unwrap_or_default();
        if self.output.is_some() {
            return line(named(&target.resource, name));
        }
        let how = if self.force && self.grace() == Some(0) { "force deleted" } else { "deleted" };
        let dry = if self.dry_run == "server" { " (server dry run)" } else { "" };
        line(format_args!("{} {name:?} {how}{dry}", target.resource.prefix()))
    }
}
