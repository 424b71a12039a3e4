//! `husk apply`: server-side apply of manifests. Fields owned by other field managers are preserved.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use super::connection::{Agent, ApiRequest, Connection};
use super::failure::{Cause, Failure, for_each_reporting};
use super::files::{Files, ResolvedObject, served};
use super::follow::until_gone;
use super::modules::{self, ModuleChange, Modules};
use super::output::{OutputFormat, Printer, line};
use super::query::Query;
use super::resources::Resources;
use super::target::Namespace;
use crate::out::err;

const MANAGER: &str = "husk";
const PATCH: &str = "application/apply-patch+yaml";

/// Arguments of `husk apply`.
#[derive(Args, Debug)]
pub(crate) struct Apply {
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    namespace: Namespace,
    /// Take ownership of fields that other managers own
    #[arg(long, visible_alias = "force")]
    force_conflicts: bool,
    /// Name of the field manager
    #[arg(long, value_name = "NAME", default_value = MANAGER)]
    field_manager: String,
    /// `server`: validate on the server without changing anything
    #[arg(long, value_name = "MODE", value_parser = ["none", "server"], default_value = "none")]
    dry_run: String,
    /// Output format: json, yaml, name
    #[arg(short, long, value_name = "FORMAT", value_parser = OutputFormat::parse)]
    output: Option<OutputFormat>,
    /// Accepted for compatibility with kubectl; apply is always server-side
    #[arg(long, hide = true)]
    server_side: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Result of applying one object.
struct Outcome {
    object: Value,
    action: &'static str,
}

/// Whether a request changes anything.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Write,
    DryRun,
}

impl Apply {
    /// Applies the objects in order. A failure does not stop the remaining ones.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let (objects, warnings) = self.files.checked()?;
        let agent = self.connection.agent().with_known_warnings(warnings);
        let resources = Resources::discover(&agent).await?;
        let mut printer = self.output.clone().map(Printer::new);
        for_each_reporting(served(objects, &resources), async |manifest_object| {
            let resolved = manifest_object.with_generated_name().resolve(&resources, &self.namespace)?;
            let Outcome { object, action } = self.apply(&agent, &resolved).await?;
            match &mut printer {
                Some(printer) => printer.object(&object, &resolved.target.resource),
                None => {
                    let dry = if self.dry_run == "server" { " (server dry run)" } else { "" };
                    line(format_args!("{} {action}{dry}", resolved.named(&object)))
                }
            }
        })
        .await
    }

    async fn apply(&self, agent: &Agent, resolved: &ResolvedObject) -> Result<Outcome, Failure> {
        if resolved.target.name.is_none() {
            return Err(Failure::other("resource name may not be empty: set metadata.name"));
        }
        let path = resolved.target.path(resolved.namespace.as_deref());
        let before = agent.find(ApiRequest::get(&path)).await?;

        let mut body = resolved.source.object(resolved.namespace.as_deref());
        modules::keep_template_annotation(&mut body, before.as_ref());

        let mode = if self.dry_run == "server" { Mode::DryRun } else { Mode::Write };
        let modules = Modules::store(agent, self.connection.server(), resolved, before.as_ref(), mode).await?;
        let change = modules.annotate(agent, &mut body, before.as_ref()).await?;
        let pinned = modules.pinned(&body, change);

        let may_pin = match (&before, change) {
            (None, _) => true,
            (Some(live), ModuleChange::NeedsReplacement) if mode == Mode::Write => {
                // An object that the server would reject must not cost the user the running one.
                self.patch(agent, resolved, &body, Mode::DryRun).await?;
                check_creation(agent, resolved, pinned.as_ref().unwrap_or(&body)).await?;
                check_no_finalizer(resolved, live)?;
                err(format_args!(
                    "{}: a module has changed; deleting the object to create it again",
                    resolved.named(live)
                ));
                delete_with_pods(agent, resolved, live).await?;
                true
            }
            // The template of a Job is immutable.
            (Some(live), _) if pinned.is_none() || live["kind"] == "Job" => false,
            (Some(_), _) if modules.are_required => true,
            (Some(live), ModuleChange::None) => {
                let (_, result) = self.patch(agent, resolved, &body, Mode::DryRun).await?;
                modules::template(&result) != modules::template(live)
            }
            (Some(_), ModuleChange::Applied | ModuleChange::NeedsReplacement) => true,
        };
        let body = pinned.filter(|_| may_pin).unwrap_or(body);

        let (code, object) = self.patch(agent, resolved, &body, mode).await?;
        modules.confirm(agent, mode).await?;

        let action = match before {
            None if code == 201 => "created",
            Some(before)
                if change == ModuleChange::None && is_unchanged(&self.field_manager, &body, &before, &object) =>
            {
                "unchanged"
            }
            _ => "configured",
        };
        Ok(Outcome { object, action })
    }

    /// Sends the object, and returns the status code and the result.
    async fn patch(
        &self,
        agent: &Agent,
        resolved: &ResolvedObject,
        body: &Value,
        mode: Mode,
    ) -> Result<(u16, Value), Failure> {
        let path = resolved.target.path(resolved.namespace.as_deref());
        let query = Query::default()
            .with("fieldManager", &self.field_manager)
            .with("fieldValidation", "Strict")
            .maybe("dryRun", (mode == Mode::DryRun).then_some("All"));
        let request = |query| ApiRequest {
            method: "PATCH",
            body: Some((PATCH, body.to_string().into())),
            query,
            ..ApiRequest::get(&path)
        };

        let mut applied = agent.status_and_json(request(query.clone().with("force", self.force_conflicts))).await;
        if let Err(Failure::Server(status)) = &mut applied
            && status.causes.iter().any(modules::is_annotation_conflict)
        {
            // The user has not written Husk's annotation, so only the other conflicts are theirs to resolve.
            status.causes.retain(|cause| !modules::is_annotation_conflict(cause));
            if status.causes.is_empty() {
                applied = agent.status_and_json(request(query.with("force", true))).await;
            } else {
                status.message = conflict_message(&status.causes);
            }
        }

        applied.map_err(|error| with_conflict_advice(resolved.source.explain(error, "applying")))
    }
}

/// Returns whether applying `body` had no effect.
///
/// A controller can write the object between the two requests, and a dry run writes nothing, so the resource version
/// does not show an effect. Only the fields that `manager` owns, and their values, do.
fn is_unchanged(manager: &str, body: &Value, before: &Value, after: &Value) -> bool {
    let owned = |object: &Value| {
        let mut entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
        entries
            .find(|entry| entry["manager"] == manager && entry["operation"] == "Apply")
            .map(|entry| entry["fieldsV1"].clone())
    };
    let mut fields = body.as_object().into_iter().flatten().filter(|(key, _)| *key != "status");

    owned(before) == owned(after)
        && fields.all(|(key, named)| {
            // The server moves a Secret's `stringData` into `data`.
            let key = if key == "stringData" { "data" } else { key.as_str() };
            is_equal_in(named, &before[key], &after[key])
        })
}

/// Compares two values in the fields that `named` has.
fn is_equal_in(named: &Value, before: &Value, after: &Value) -> bool {
    match named.as_object() {
        Some(fields) => fields.iter().all(|(key, named)| is_equal_in(named, &before[key], &after[key])),
        None => before == after,
    }
}

/// Time that a deletion may take in addition to the grace period of the pods.
const DELETION_MARGIN: Duration = Duration::from_secs(120);

/// Rejects an object that would stop its pods and then stay, because only another client can complete its deletion.
fn check_no_finalizer(resolved: &ResolvedObject, live: &Value) -> Result<(), Failure> {
    let Some(finalizer) = live["metadata"]["finalizers"].get(0) else { return Ok(()) };
    Err(Failure::other(format!(
        "{}: a module has changed, but the finalizer {finalizer} would block the replacement; delete the object, and \
         apply again when it is gone",
        resolved.named(live)
    )))
}

/// Deletes an object gracefully, and waits until it and its pods are gone.
async fn delete_with_pods(agent: &Agent, resolved: &ResolvedObject, live: &Value) -> Result<(), Failure> {
    let uid = &live["metadata"]["uid"];
    let namespace = resolved.namespace.as_deref();
    let policy = if resolved.target.resource.kind == "Pod" { "Background" } else { "Foreground" };
    let options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": policy, "preconditions": {"uid": uid}});

    agent.find(ApiRequest::with("DELETE", resolved.target.path(namespace), &options)).await?;

    let pod = live["spec"].get("template").unwrap_or(live);
    let grace = Duration::from_secs(pod["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or(30));
    let gone = until_gone(agent, &resolved.target, namespace, uid);
    tokio::time::timeout(grace.saturating_add(DELETION_MARGIN), gone).await.unwrap_or_else(|_| {
        let name = resolved.named(live);
        Err(Failure::other(format!("{name} is still being deleted; check its pods, and apply again when it is gone")))
    })
}

fn conflict_message(causes: &[Cause]) -> String {
    let lines: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.message, cause.field)).collect();
    let noun = if lines.len() == 1 { "conflict" } else { "conflicts" };
    format!("Apply failed with {} {noun}: {}", lines.len(), lines.join("\n"))
}

/// Adds advice on resolving field manager conflicts to an error.
fn with_conflict_advice(error: Failure) -> Failure {
    match error {
        Failure::Server(status) if status.causes.iter().any(|cause| cause.reason == "FieldManagerConflict") => {
            Failure::Other(format!(
                "{}\nPlease review the fields above--they currently have other managers.\n\
                 * To take ownership of them, apply again with --force-conflicts.\n\
                 * To leave them to their current managers, remove them from the manifest.",
                status.message
            ))
        }
        error => error,
    }
}

/// Runs the admission checks that apply only to a new object.
async fn check_creation(agent: &Agent, resolved: &ResolvedObject, body: &Value) -> Result<(), Failure> {
    let collection = resolved.target.resource.collection(resolved.namespace.as_deref());
    let request = ApiRequest::with("POST", collection, body).query(Query::default().with("dryRun", "All"));

    match agent.json(request).await {
        // The server looks for an existing object last.
        Err(Failure::Server(status)) if status.reason == "AlreadyExists" => Ok(()),
        result => result.map(drop).map_err(|error| resolved.source.explain(error, "applying")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(version: &str, fields: Value, data: Value, status: Value) -> Value {
        let owners = json!([{"manager": "husk", "operation": "Apply", "fieldsV1": fields}]);
        json!({"metadata": {"name": "a", "resourceVersion": version, "managedFields": owners}, "data": data, "status": status})
    }

    #[test]
    fn only_own_fields_count_as_a_change() {
        let body = json!({"metadata": {"name": "a"}, "data": {"k": "1"}, "status": {"active": 0}});
        let own = || json!({"f:data": {"f:k": {}}});
        let after = stored("2", own(), json!({"k": "1", "other": "x"}), json!({"active": 1}));
        let check = |fields, data| is_unchanged("husk", &body, &stored("1", fields, data, json!({})), &after);

        assert!(check(own(), json!({"k": "1"})), "another client wrote the object");
        assert!(!check(own(), json!({"k": "0"})), "a value changed");
        assert!(
            !check(json!({"f:data": {"f:k": {}, "f:old": {}}}), json!({"k": "1", "old": "y"})),
            "a field was removed"
        );
    }
}
