//! `husk fleet rollout -f`: writes the objects of manifests to a cluster, so that only canaries run a risk.
//!
//! The API server validates everything before the first write. Each write can be repeated, so the same command resumes.

mod diff;
mod object;
mod prepare;
mod restore;
mod update;
mod work;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use husk_api::manifest::template_path;
use husk_cluster::Client;
use serde_json::Value;

use self::object::Object;
use self::restore::Failure;
use self::update::{Ending, Update};
use self::work::Work;
use super::{Replacement, RollOut};
use crate::BAD_INPUT;
use crate::cluster_admin::list;
use crate::fleet::node::Node;
use crate::fleet::rollout::Rollout;
use crate::out::{err, out, printable};

/// The objects of the manifests, by the time at which they are written.
#[derive(Default)]
struct Release {
    /// The other objects that do not exist yet, which the new pods may need.
    additions: Vec<Object>,
    updates: Vec<Update>,
    /// The other objects that change. They affect all nodes at once, so they wait until the rollout has succeeded.
    edits: Vec<Object>,
}

pub(super) async fn run(flags: &RollOut, client: &Client) -> Result<ExitCode> {
    let manifests = match flags.files.checked() {
        Ok((objects, _)) => objects.into_iter().map(|object| object.written.json).collect(),
        Err(failure) => {
            failure.report();
            return Ok(ExitCode::from(BAD_INPUT));
        }
    };

    let objects = resolve(client, manifests, flags.namespace.as_deref()).await?;
    let release = Release::plan(flags, client, objects).await?;
    if flags.dry_run {
        out("dry run: nothing has been changed");
        return Ok(ExitCode::SUCCESS);
    }

    release.roll_out(client, &flags.rollout).await
}

/// Finds the objects in the cluster, and rejects those that a rollout cannot protect.
async fn resolve(client: &Client, manifests: Vec<Value>, namespace: Option<&str>) -> Result<Vec<Object>> {
    let mut objects: Vec<Object> = Vec::new();

    for manifest in manifests {
        let object = Object::resolve(client, manifest, namespace).await?;
        let kind = object.kind();

        match object.view().meta().annotations().get("helm.sh/hook").unwrap_or_default() {
            "" => {}
            "test" | "test-success" => {
                err(format_args!("{object}: skipped, because it is a test of a Helm chart"));
                continue;
            }
            _ => bail!("{object} is a hook, which only Helm can run; pass --no-hooks to `helm template`"),
        }

        ensure!(
            kind == "DaemonSet" || (kind != "Pod" && template_path(kind).is_none()),
            "{object} would change without canaries; make it a DaemonSet, or apply it separately with kubectl"
        );
        ensure!(objects.iter().all(|other| other.path() != object.path()), "{object} is defined twice; remove one");
        objects.push(object);
    }

    objects.sort_by_key(|object| object.kind() != "Namespace");
    Ok(objects)
}

impl Release {
    /// Validates the objects, and prints their changes.
    async fn plan(flags: &RollOut, client: &Client, objects: Vec<Object>) -> Result<Self> {
        let (sets, others): (Vec<_>, Vec<_>) = objects.into_iter().partition(|object| object.kind() == "DaemonSet");
        ensure!(
            !sets.is_empty(),
            "the manifests contain no DaemonSet; pass it together with its ConfigMaps and Secrets"
        );

        let nodes =
            list(client, "/api/v1/nodes", "", |node| Some(Node::new(node))).await.context("cannot list the nodes")?;
        let chosen = flags.rollout.nodes(client).await?;
        let mut release = Self::default();
        let mut versioned = BTreeSet::new();

        for set in sets {
            let update = Update::plan(client, set, &others).await?;
            update.check_nodes(&nodes, &chosen, flags)?;
            versioned.extend(update.originals.iter().cloned());
            release.updates.push(update);
        }

        for object in others.iter().filter(|object| !versioned.contains(&object.path())) {
            let result = object.try_apply(client, &others).await?;
            let changes = diff::objects(&object.live, &result);

            if object.live.is_null() {
                out(format_args!("{object}: new"));
                release.additions.push(object.clone());
            } else if !changes.is_empty() {
                print_changes(&format!("{object}: changes after the rollout, for all nodes at once"), &changes);
                release.edits.push(object.clone());
            }
        }
        Ok(release)
    }

    /// Writes all objects, and restores them if that breaks any work.
    async fn roll_out(&self, client: &Client, rollout: &Rollout) -> Result<ExitCode> {
        let objects = self.updates.iter().map(|update| &update.set).chain(&self.edits);
        let namespaces = objects.map(Object::namespace).filter(|it| !it.is_empty()).map(String::from).collect();
        let work = Work::read(client, namespaces).await.context("cannot read the pods")?;

        for object in &self.additions {
            object.apply(client).await?;
        }

        let mut targets = Vec::new();
        for update in &self.updates {
            if self.updates.len() > 1 {
                out(format_args!("rolling out {}", update.set));
            }

            let (ending, target) = update.roll_out(client, rollout).await?;
            targets.push(target);
            match ending {
                Ending::Succeeded => continue,
                Ending::Unfinished => {}
                Ending::Stopped => self.restore(client, &mut targets, Failure::Rollout, rollout).await?,
            }
            return Ok(ExitCode::FAILURE);
        }

        for object in &self.edits {
            object.apply(client).await?;
        }
        if let Some(cause) = self.judge(client, work, &targets, rollout).await? {
            out(format_args!("the release has failed: {}", printable(&cause)));
            self.restore(client, &mut targets, Failure::Work, rollout).await?;
            return Ok(ExitCode::FAILURE);
        }

        for (update, target) in self.updates.iter().zip(&mut targets) {
            update.finish(target).await?;
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Returns a failure of the work that was done before the release.
    async fn judge(
        &self,
        client: &Client,
        mut work: Work,
        targets: &[Replacement<'_>],
        rollout: &Rollout,
    ) -> Result<Option<String>> {
        let mut hold = Duration::ZERO;

        if self.edits.is_empty() && self.additions.iter().all(|it| it.kind() != "NetworkPolicy") {
            // Their nodes have judged these pods, and have told an outage from a mistake.
            targets.iter().filter(|it| self.changes(it)).for_each(|it| work.excuse(it.tracker.template.uid()));
        } else {
            hold = targets.iter().map(|it| it.tracker.template.ready_time()).max().unwrap_or(hold);
            out(format_args!("the pods must keep working for {hold:?}"));
        }

        let failure = work.watch(client, hold, rollout.retry_time).await;
        failure.context("the release is applied, but its pods cannot be read; check them with `husk fleet status`")
    }

    /// Returns whether the release adds a DaemonSet or changes its template, in this run or in an interrupted one.
    fn changes(&self, target: &Replacement<'_>) -> bool {
        let is_added = |it: &Update| it.set.live.is_null() && it.set.path() == target.address.path();
        restore::previous(&target.tracker.template.set).is_some() || self.updates.iter().any(is_added)
    }
}

fn print_changes(heading: &str, changes: &[String]) {
    out(heading);
    changes.iter().for_each(|line| out(format_args!("  {}", printable(line))));
}
