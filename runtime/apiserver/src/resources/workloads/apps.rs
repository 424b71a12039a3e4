//! Definitions of the resources in the group `apps`.

use husk_api::view;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use serde_json::Value;

use super::columns::{self, AGE, CONTAINERS, IMAGES, NAME, SELECTOR, count};
use super::strategy::{self, increment_generation, workload};
use super::{SCALE, STATUS};
use crate::resource::{Column, Endpoint, Resource, Strategy};
use crate::resources::network::{label_pairs, or_none};
use crate::resources::typed::{self, age};

/// The annotation that counts the changes of a DaemonSet's template.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

/// Deployments.
pub static DEPLOYMENTS: Resource = Resource {
    short_names: &["deploy"],
    categories: &["all"],
    subresources: &[SCALE, STATUS],
    strategy: Strategy { prepare_update: prepare_deployment_update, ..workload::<Deployment>() },
    columns: &[
        NAME,
        Column::text("Ready", "Ready and desired number of pods"),
        Column::number("Up-to-date", "Number of pods with the current template"),
        Column::number("Available", "Number of pods that have been ready for minReadySeconds"),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    row: |object, now| {
        let [updated, available] = ["/status/updatedReplicas", "/status/availableReplicas"].map(|at| count(object, at));
        columns::row(object, &[columns::ready(object), updated.into(), available.into()], now)
    },
    ..typed::resource::<Deployment>("deployment")
};

/// ReplicaSets.
pub static REPLICA_SETS: Resource = Resource {
    short_names: &["rs"],
    categories: &["all"],
    subresources: &[SCALE, STATUS],
    strategy: workload::<ReplicaSet>(),
    columns: columns::REPLICAS,
    row: columns::replicas_row,
    selectable: &["status.replicas"],
    ..typed::resource::<ReplicaSet>("replicaset")
};

/// DaemonSets.
pub static DAEMON_SETS: Resource = Resource {
    short_names: &["ds"],
    categories: &["all"],
    subresources: &[STATUS],
    strategy: Strategy {
        prepare_create: |object| {
            strategy::prepare_create(object);
            set_template_generation(object, template_generation(object));
        },
        prepare_update: |old, new, endpoint| {
            let warnings = typed::keep_status(old, new, endpoint);
            let is_changed = new["spec"]["template"] != old["spec"]["template"];
            set_template_generation(new, template_generation(old).saturating_add(is_changed.into()));
            warnings
        },
        ..workload::<DaemonSet>()
    },
    columns: &[
        NAME,
        Column::number("Desired", "Number of nodes that should run the pod"),
        Column::number("Current", "Number of nodes that run the pod"),
        Column::number("Ready", "Number of nodes on which the pod is ready"),
        Column::number("Up-to-date", "Number of nodes that run the current template"),
        Column::number("Available", "Number of nodes on which the pod has been ready for minReadySeconds"),
        Column::text("Node Selector", "Labels of the nodes that should run the pod"),
        AGE,
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    row: daemon_set_row,
    ..typed::resource::<DaemonSet>("daemonset")
};

/// StatefulSets.
pub static STATEFUL_SETS: Resource = Resource {
    short_names: &["sts"],
    categories: &["all"],
    subresources: &[SCALE, STATUS],
    strategy: workload::<StatefulSet>(),
    columns: &[NAME, Column::text("Ready", "Ready and desired number of pods"), AGE, CONTAINERS, IMAGES],
    row: |object, now| {
        let mut row = columns::row(object, &[columns::ready(object)], now);
        row.truncate(STATEFUL_SETS.columns.len());
        row
    },
    ..typed::resource::<StatefulSet>("statefulset")
};

/// ControllerRevisions, which hold the past templates of DaemonSets and StatefulSets.
pub static CONTROLLER_REVISIONS: Resource = Resource {
    strategy: Strategy { prepare_create: typed::noop_mutation, ..workload::<ControllerRevision>() },
    columns: &[
        NAME,
        Column::text("Controller", "Workload that owns the revision"),
        Column::number("Revision", "Number of the revision"),
        AGE,
    ],
    row: revision_row,
    ..typed::resource::<ControllerRevision>("controllerrevision")
};

/// Prepares an update of a Deployment, whose annotations are copied to its ReplicaSets.
///
/// As upstream, changing them starts a new generation, except in a status write, with which the controller records the
/// revision.
fn prepare_deployment_update(old: &Value, new: &mut Value, endpoint: Endpoint) -> Vec<String> {
    let [before, after] = [old, &*new].map(|object| view::meta(object).annotations());
    if endpoint == Endpoint::Status {
        typed::put(&mut new["metadata"], "labels", old["metadata"]["labels"].clone());
    } else if !before.iter().eq(after.iter()) {
        increment_generation(old, new);
    }
    typed::keep_status(old, new, endpoint)
}

/// Sets a DaemonSet's missing template generation to 0, as upstream's decoder does.
pub(crate) fn default_template_generation(object: &mut Value) {
    if !view::meta(object).annotations().contains_key(TEMPLATE_GENERATION) {
        set_template_generation(object, 0);
    }
}

fn template_generation(object: &Value) -> i64 {
    let written = view::meta(object).annotations().get(TEMPLATE_GENERATION);
    written.and_then(|text| text.parse().ok()).unwrap_or(1).max(1)
}

fn set_template_generation(object: &mut Value, generation: i64) {
    object["metadata"]["annotations"][TEMPLATE_GENERATION] = generation.to_string().into();
}

fn daemon_set_row(object: &Value, now: Timestamp) -> Vec<Value> {
    let set = view::DaemonSet::new(object);
    let status = set.status();
    let counters = [
        status.desired_number_scheduled(),
        status.current_number_scheduled(),
        status.number_ready(),
        status.updated_number_scheduled(),
        status.number_available(),
    ];
    let mut cells: Vec<Value> = counters.iter().map(|counter| counter.unwrap_or(0).into()).collect();
    cells.push(or_none(label_pairs(set.spec().template().spec().node_selector())).into());
    columns::row(object, &cells, now)
}

fn revision_row(object: &Value, now: Timestamp) -> Vec<Value> {
    let controller = view::meta(object).controller().map_or("<none>".into(), |owner| {
        let group = owner.api_version().split_once('/').map(|(group, _)| format!(".{group}"));
        format!("{}{}/{}", owner.kind().to_lowercase(), group.unwrap_or_default(), owner.name())
    });
    let name = view::meta(object).name();
    vec![name.into(), controller.into(), count(object, "/revision").into(), age(object, now).into()]
}
