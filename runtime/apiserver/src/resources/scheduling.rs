//! Definitions of the `priorityclasses`, `runtimeclasses`, `podgroups` and `compositepodgroups` resources.

use husk_api::{scheduling, view};
use jiff::Timestamp;
use k8s_openapi::api::node::v1::RuntimeClass;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use serde_json::{Value, json};

use super::typed::{self, age, or};
use crate::resource::{ALL_VERBS, Column, DecodedObject, Resource, Strategy, Subresource};

const STRATEGY: Strategy = Strategy {
    read,
    default: scheduling::default,
    validate: |object, _| scheduling::validate(object),
    validate_update: |old, new, _, _| scheduling::validate_update(old, new),
    ..typed::READ_ONLY
};
const AGE: Column = Column::text("Age", "Time since creation");

/// PriorityClasses.
pub static PRIORITY_CLASSES: Resource = Resource {
    short_names: &["pc"],
    strategy: Strategy { prepare_create: |class| class["metadata"]["generation"] = 1.into(), ..STRATEGY },
    columns: &[
        Column::text("Name", "Name of the class"),
        Column::number("Value", "Priority of the pods of this class"),
        Column { kind: "boolean", ..Column::text("Global-Default", "Whether pods without a class get this one") },
        AGE,
        Column::text("PreemptionPolicy", "Whether pods of this class preempt other pods"),
    ],
    row: |class, now| {
        vec![
            name(class),
            class["value"].clone(),
            (class["globalDefault"] == true).into(),
            age(class, now).into(),
            class["preemptionPolicy"].clone(),
        ]
    },
    ..typed::resource::<PriorityClass>("priorityclass")
};

/// RuntimeClasses.
pub static RUNTIME_CLASSES: Resource = Resource {
    strategy: STRATEGY,
    columns: &[Column::text("Name", "Name of the class"), Column::text("Handler", "Name of the runtime"), AGE],
    row: |class, now| vec![name(class), class["handler"].clone(), age(class, now).into()],
    ..typed::resource::<RuntimeClass>("runtimeclass")
};

/// PodGroups, in the version in which they are stored.
pub static POD_GROUPS: Resource = group("v1beta1", "PodGroup", "podgroups", "podgroup");
/// PodGroups in the alpha version, which has the same fields.
pub(crate) static ALPHA_POD_GROUPS: Resource = group("v1alpha3", "PodGroup", "podgroups", "podgroup");
/// CompositePodGroups.
pub static COMPOSITE_POD_GROUPS: Resource =
    group("v1alpha3", "CompositePodGroup", "compositepodgroups", "compositepodgroup");

const GROUP_COLUMNS: &[Column] = &[
    Column::text("Name", "Name of the group"),
    Column::text("Policy", "Scheduling policy"),
    Column::text("Workload", "Workload from which the group was created"),
    Column::text("Status", "Whether the group has been scheduled"),
    AGE,
];

const fn group(version: &'static str, kind: &'static str, plural: &'static str, singular: &'static str) -> Resource {
    Resource {
        group: "scheduling.k8s.io",
        version,
        kind,
        plural,
        singular,
        short_names: &[],
        namespaced: true,
        categories: &[],
        verbs: ALL_VERBS,
        subresources: &[Subresource::STATUS],
        strategy: Strategy {
            prepare_create: |group| {
                group["metadata"]["generation"] = 1.into();
                group["status"] = json!({});
            },
            prepare_update: typed::keep_status,
            ..STRATEGY
        },
        lists: &[],
        columns: GROUP_COLUMNS,
        row: group_row,
        selectable: &[],
    }
}

fn read(json: &Value) -> Result<DecodedObject, String> {
    let scheduling::Reading { object, unknown, warnings, .. } = scheduling::read(json)?;
    Ok(DecodedObject { object, unknown, remarks: warnings, refused: Vec::new() })
}

fn name(object: &Value) -> Value {
    view::meta(object).name().into()
}

fn group_row(group: &Value, now: Timestamp) -> Vec<Value> {
    let spec = view::PodGroup::new(group).spec();
    let policy = if spec.scheduling_policy().gang().is_set() { "Gang" } else { "Basic" };
    let mut conditions = view::PodGroup::new(group).status().conditions();
    let status = match conditions.find(|condition| condition.type_().ends_with("InitiallyScheduled")) {
        None => "Pending",
        Some(condition) if condition.status() == "True" => "Scheduled",
        Some(_) => "Unschedulable",
    };
    let workload = or(spec.workload_ref().workload_name(), "<none>");
    vec![name(group), policy.into(), workload.into(), status.into(), age(group, now).into()]
}
