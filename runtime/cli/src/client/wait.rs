//! `husk wait`: waits for a condition on objects.

use std::ops::ControlFlow;
use std::time::Duration;

use clap::Args;
use serde_json::Value;

use super::connection::{Agent, Connection};
use super::duration::{DurationArg, with_timeout};
use super::failure::{Failure, for_each_reporting};
use super::files::named;
use super::follow::{until, until_gone};
use super::jsonpath::{self, JsonPath};
use super::output::{line, text};
use super::resource_args::{ResourceArgs, ScopedTarget};
use super::resources::items;
use super::target::Target;

/// Timeout used if `--timeout` is negative.
const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Minimum timeout for the first check of an object.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `husk wait`.
#[derive(Args, Debug)]
pub(crate) struct Wait {
    #[command(flatten)]
    choice: ResourceArgs,
    /// Condition to wait for: condition=Ready, condition=Ready=False, jsonpath='{.status.phase}'=Running, create,
    /// delete
    #[arg(long = "for", value_name = "CONDITION", value_parser = WaitFor::parse)]
    wanted: WaitFor,
    /// Select all objects of the given types
    #[arg(long)]
    all: bool,
    /// Maximum time to wait; 0 checks once, and a negative value means one week
    #[arg(long, value_name = "TIME", default_value = "30s", allow_hyphen_values = true)]
    timeout: DurationArg,
    #[command(flatten)]
    connection: Connection,
}

/// The condition to wait for.
#[derive(Clone, Debug)]
enum WaitFor {
    Condition { kind: String, status: String },
    JsonPath { path: JsonPath, value: Option<String> },
    Create,
    Delete,
}

/// How the condition came to be met.
enum Met {
    /// The condition was checked and is met.
    Now,
    /// The object was already gone, so there was nothing to wait for.
    Before,
}

impl WaitFor {
    fn parse(text: &str) -> Result<Self, String> {
        let unquoted = |text: &str| text.trim_matches(['\'', '"']).to_owned();
        if let Some(condition) = text.strip_prefix("condition=") {
            let (kind, status) = condition.split_once('=').unwrap_or((condition, "true"));
            return Ok(Self::Condition { kind: kind.into(), status: unquoted(status) });
        }
        if let Some(rest) = text.strip_prefix("jsonpath=") {
            // The path itself may contain equals signs, in filters.
            let end =
                rest.rfind('}').ok_or("jsonpath wait format must be --for=jsonpath='{.status.readyReplicas}'=3")?;
            let path = JsonPath::parse(rest[..=end].trim_start_matches(['\'', '"']))?;
            let value = rest[end + 1..].trim_start_matches(['\'', '"']).strip_prefix('=').map(unquoted);
            return Ok(Self::JsonPath { path, value });
        }
        match text.to_lowercase().as_str() {
            "create" => Ok(Self::Create),
            "delete" => Ok(Self::Delete),
            _ => Err(format!("unrecognized condition: {text:?}; use condition=…, jsonpath=…, create or delete")),
        }
    }

    /// Returns whether `object` meets the condition.
    fn is_met(&self, object: &Value) -> bool {
        match self {
            Self::Condition { kind, status } => items(&object["status"]["conditions"]).iter().any(|condition| {
                let observed = condition["observedGeneration"].as_i64();
                let is_stale = observed.is_some_and(|observed| {
                    object["metadata"]["generation"].as_i64().is_some_and(|generation| observed < generation)
                });
                !is_stale
                    && text(&condition["type"]).eq_ignore_ascii_case(kind)
                    && text(&condition["status"]).eq_ignore_ascii_case(status)
            }),
            Self::JsonPath { path, value } => match (path.find(object).as_slice(), value) {
                ([], _) => false,
                (_, None) => true,
                (found, Some(value)) => found.iter().any(|found| jsonpath::display_value(found) == *value),
            },
            Self::Create => true,
            Self::Delete => false,
        }
    }
}

impl Wait {
    /// Waits for each selected object.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let agent = self.connection.agent();
        let time = match self.timeout.0 {
            time if time.is_negative() => Some(WEEK),
            time => Some(time.unsigned_abs()),
        };
        let deadline = tokio::time::Instant::now() + time.unwrap_or(WEEK);
        let chosen = self.choice.objects(&agent, self.all).await?;
        if chosen.is_empty() {
            return Err(Failure::other("no matching resources found"));
        }
        for_each_reporting(&chosen, async |(target, namespace): &ScopedTarget| {
            let name = target.name.as_deref().unwrap_or_default();
            let timed_out = || {
                Failure::Other(format!("timed out waiting for the condition on {}/{name}", target.resource.qualified()))
            };

            // The first check has a timeout of its own, because the deadline may have passed already.
            let remaining = || deadline.saturating_duration_since(tokio::time::Instant::now());
            let check = self.check(&agent, target, namespace.as_deref());
            let met = match with_timeout(Some(remaining().max(CHECK_TIMEOUT)), check, timed_out).await? {
                ControlFlow::Break(met) => met,
                ControlFlow::Continue(_) if remaining().is_zero() => return Err(timed_out()),
                ControlFlow::Continue(uid) => {
                    let wait = self.wait_for_object(&agent, target, namespace.as_deref(), &uid);
                    with_timeout(Some(remaining()), wait, timed_out).await?
                }
            };

            match met {
                Met::Now => line(format_args!("{} condition met", named(&target.resource, name))),
                Met::Before => Ok(()),
            }
        })
        .await
    }

    /// Checks the condition once. If it is not met, continues with the object's uid.
    async fn check(
        &self,
        agent: &Agent,
        target: &Target,
        namespace: Option<&str>,
    ) -> Result<ControlFlow<Met, Value>, Failure> {
        let request = super::connection::ApiRequest::get(target.path(namespace));
        let object = match self.wanted {
            WaitFor::Create | WaitFor::Delete => agent.find(request).await?,
            // A missing object is an immediate error.
            _ => Some(agent.json(request).await?),
        };

        Ok(match object {
            Some(object) if self.wanted.is_met(&object) => ControlFlow::Break(Met::Now),
            None if matches!(self.wanted, WaitFor::Delete) => ControlFlow::Break(Met::Before),
            object => ControlFlow::Continue(object.unwrap_or_default()["metadata"]["uid"].clone()),
        })
    }

    async fn wait_for_object(
        &self,
        agent: &Agent,
        target: &Target,
        namespace: Option<&str>,
        uid: &Value,
    ) -> Result<Met, Failure> {
        match self.wanted {
            WaitFor::Delete => until_gone(agent, target, namespace, uid).await?,
            WaitFor::Create => until(agent, target, namespace, |object| Ok(object.map(|_| ()))).await?,
            _ => {
                let check = |object: Option<&Value>| match object {
                    Some(object) => Ok(self.wanted.is_met(object).then_some(())),
                    None => Err(Failure::Other(format!(
                        "{}/{} was deleted before the condition was met",
                        target.resource.qualified(),
                        target.name.as_deref().unwrap_or_default()
                    ))),
                };
                until(agent, target, namespace, check).await?;
            }
        }
        Ok(Met::Now)
    }
}
