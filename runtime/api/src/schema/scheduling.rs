//! Manifest schema of `PriorityClass`, `RuntimeClass`, `PodGroup` and `CompositePodGroup`.

use super::Type::*;
use super::meta::OBJECT_META;
use super::pod::TOLERATION;
use super::{Object, field, object};

const OWN_PRIORITY: &str = "each pod of the group has its own priority and preemption policy";
const ONE_BY_ONE: &str = "the pods of a group are disrupted individually";
const ONE_NODE: &str = "all pods of the group run on this node";

pub(crate) static PRIORITY_CLASS: Object = object(
    "PriorityClass",
    &[
        field("apiVersion", Str),
        field("description", Str),
        field("globalDefault", Bool),
        field("kind", Str),
        field("metadata", Object(&OBJECT_META)),
        field("preemptionPolicy", Str),
        field("value", Int32),
    ],
);
pub(crate) static RUNTIME_CLASS: Object = object(
    "RuntimeClass",
    &[
        field("apiVersion", Str),
        field("handler", Str),
        field("kind", Str),
        field("metadata", Object(&OBJECT_META)),
        field("overhead", Object(&OVERHEAD)),
        field("scheduling", Object(&SCHEDULING)),
    ],
);
static OVERHEAD: Object = object("Overhead", &[field("podFixed", Map(&Quantity))]);
static SCHEDULING: Object =
    object("Scheduling", &[field("nodeSelector", Map(&Str)), field("tolerations", List(&Object(&TOLERATION)))]);

pub(crate) static POD_GROUP: Object = object(
    "PodGroup",
    &[
        field("apiVersion", Str),
        field("kind", Str),
        field("metadata", Object(&OBJECT_META)),
        field("spec", Object(&POD_GROUP_SPEC)),
        field("status", Object(&GROUP_STATUS)),
    ],
);
static POD_GROUP_SPEC: Object = object(
    "PodGroupSpec",
    &[
        field("disruptionMode", Object(&DISRUPTION_MODE)),
        field("parentCompositePodGroupName", Str),
        field("preemptionPolicy", Str).warned(OWN_PRIORITY),
        field("priority", Int32).warned(OWN_PRIORITY),
        field("priorityClassName", Str).warned(OWN_PRIORITY),
        field("resourceClaims", List(&Object(&super::pod::POD_RESOURCE_CLAIM))).warned("no devices are allocated"),
        field("schedulingConstraints", Object(&CONSTRAINTS)).warned(ONE_NODE),
        field("schedulingPolicy", Object(&POD_GROUP_POLICY)),
        field("workloadRef", Object(&WORKLOAD_REFERENCE)),
    ],
);
static POD_GROUP_POLICY: Object =
    object("PodGroupSchedulingPolicy", &[field("basic", Object(&EMPTY)), field("gang", Object(&POD_GANG))]);
static POD_GANG: Object = object("GangSchedulingPolicy", &[field("minCount", Int32)]);

pub(crate) static COMPOSITE_POD_GROUP: Object = object(
    "CompositePodGroup",
    &[
        field("apiVersion", Str),
        field("kind", Str),
        field("metadata", Object(&OBJECT_META)),
        field("spec", Object(&COMPOSITE_SPEC)),
        field("status", Object(&GROUP_STATUS)),
    ],
);
static COMPOSITE_SPEC: Object = object(
    "CompositePodGroupSpec",
    &[
        field("disruptionMode", Object(&DISRUPTION_MODE)),
        field("parentCompositePodGroupName", Str),
        field("preemptionPolicy", Str).warned(OWN_PRIORITY),
        field("priority", Int32).warned(OWN_PRIORITY),
        field("priorityClassName", Str).warned(OWN_PRIORITY),
        field("schedulingConstraints", Object(&CONSTRAINTS)).warned(ONE_NODE),
        field("schedulingPolicy", Object(&COMPOSITE_POLICY)),
        field("workloadRef", Object(&WORKLOAD_REFERENCE)),
    ],
);
static COMPOSITE_POLICY: Object = object(
    "CompositePodGroupSchedulingPolicy",
    &[field("basic", Object(&EMPTY)), field("gang", Object(&COMPOSITE_GANG))],
);
static COMPOSITE_GANG: Object = object("CompositeGangSchedulingPolicy", &[field("minGroupCount", Int32)]);

static EMPTY: Object = object("Empty", &[]);
static DISRUPTION_MODE: Object =
    object("DisruptionMode", &[field("all", Object(&EMPTY)).warned(ONE_BY_ONE), field("single", Object(&EMPTY))]);
static CONSTRAINTS: Object = object("SchedulingConstraints", &[field("topology", List(&Object(&TOPOLOGY)))]);
static TOPOLOGY: Object = object("TopologyConstraint", &[field("key", Str)]);
static WORKLOAD_REFERENCE: Object =
    object("WorkloadReference", &[field("templateName", Str), field("workloadName", Str)]);
static GROUP_STATUS: Object = object(
    "PodGroupStatus",
    &[field("conditions", List(&Object(&CONDITION))), field("resourceClaimStatuses", List(&Any))],
);
static CONDITION: Object = object(
    "Condition",
    &[
        field("lastTransitionTime", Time),
        field("message", Str),
        field("observedGeneration", Int64),
        field("reason", Str),
        field("status", Str),
        field("type", Str),
    ],
);
