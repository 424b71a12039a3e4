//! Manifest schema of `Pod` and `PodSpec`, except for containers, volumes and security contexts.
//!
//! A plain `field` is fully supported. `warned` marks a field that has no effect, and `warned_standalone` one that has
//! no effect without an agent. `except` lists values that cause no warning.

use super::Support::Conditional;
use super::Type::*;
use super::container::{CONTAINER, EPHEMERAL_CONTAINER, RESOURCE_REQUIREMENTS};
use super::meta::{LABEL_SELECTOR, LOCAL_OBJECT_REFERENCE, OBJECT_META};
use super::security::POD_SECURITY_CONTEXT;
use super::volumes::VOLUME;
use super::{Object, field, object};

const PENDING_UNLESS_MATCHED: &str =
    "`husk run` starts the pod anyway, but an agent keeps it Pending until the node matches";
const ORDINARY_SCHEDULING: &str = "the pod is scheduled on this node like any other";
const NO_PREEMPTION: &str = "`husk run` preempts no pods, but an agent does";

pub(super) static POD: Object = object(
    "Pod",
    &[
        field("apiVersion", Str),
        field("kind", Str),
        field("metadata", Object(&OBJECT_META)),
        field("spec", Object(&POD_SPEC)),
        field("status", Any).warned("it is ignored; the node writes status itself"),
    ],
);
pub(super) static POD_SPEC: Object = object(
    "PodSpec",
    &[
        field("activeDeadlineSeconds", Int64),
        field("affinity", Object(&AFFINITY)).warned_standalone(PENDING_UNLESS_MATCHED),
        field("automountServiceAccountToken", Bool)
            .warned_standalone("there are no service accounts: the `namespace` file is mounted, but no token")
            .except(&["false"]),
        field("containers", List(&Object(&CONTAINER))),
        field("dnsConfig", Object(&POD_DNS_CONFIG)),
        field("dnsPolicy", Str),
        field("enableServiceLinks", Bool),
        field("ephemeralContainers", List(&Object(&EPHEMERAL_CONTAINER))),
        field("evictionResponders", List(&Object(&EVICTION_RESPONDER))).warned("eviction responders are not consulted"),
        field("hostAliases", List(&Object(&HOST_ALIAS))),
        field("hostIPC", Bool).warned("WebAssembly modules have no IPC namespace"),
        field("hostNetwork", Bool),
        field("hostPID", Bool).warned("WebAssembly modules have no process namespace"),
        field("hostUsers", Bool),
        field("hostname", Str),
        field("hostnameOverride", Str),
        field("imagePullSecrets", List(&Object(&LOCAL_OBJECT_REFERENCE))),
        field("initContainers", List(&Object(&CONTAINER))),
        field("nodeName", Str).warned(ORDINARY_SCHEDULING),
        field("nodeSelector", Map(&Str)).warned_standalone(PENDING_UNLESS_MATCHED),
        field("os", Object(&POD_OS)),
        field("overhead", Map(&Quantity))
            .warned_standalone("`husk run` ignores it, but an agent adds it to the pod's requests"),
        field("preemptionPolicy", Str).warned_standalone(NO_PREEMPTION).except(&["PreemptLowerPriority"]),
        field("priority", Int32).warned_standalone(NO_PREEMPTION),
        field("priorityClassName", Str)
            .with(Conditional("a class applies only if it exists in an agent's API; otherwise `priority` is used"))
            .except(&["system-cluster-critical", "system-node-critical"]),
        field("readinessGates", List(&Object(&POD_READINESS_GATE))),
        field("resourceClaims", List(&Object(&POD_RESOURCE_CLAIM))).warned("no devices are allocated"),
        field("resources", Object(&RESOURCE_REQUIREMENTS)),
        field("restartPolicy", Str),
        field("runtimeClassName", Str)
            .with(Conditional("a class applies only if it exists in an agent's API, and selects no other engine")),
        field("schedulerName", Str).warned(ORDINARY_SCHEDULING).except(&["default-scheduler"]),
        field("schedulingGates", List(&Object(&POD_SCHEDULING_GATE))).warned_standalone(
            "`husk run` starts the pod immediately, but an agent keeps it Pending until its gates are removed",
        ),
        field("schedulingGroup", Object(&POD_SCHEDULING_GROUP))
            .warned_standalone("`husk run` ignores the group, but an agent with the gate GenericWorkload waits for it"),
        field("securityContext", Object(&POD_SECURITY_CONTEXT)),
        field("serviceAccount", Str).warned_standalone("there are no service accounts"),
        field("serviceAccountName", Str).warned_standalone("there are no service accounts"),
        field("setHostnameAsFQDN", Bool),
        field("shareProcessNamespace", Bool).warned("WebAssembly modules have no process namespace"),
        field("subdomain", Str),
        field("terminationGracePeriodSeconds", Int64),
        field("tolerations", List(&Object(&TOLERATION)))
            .warned_standalone("`husk run` has no taints, but an agent's node may have"),
        field("topologySpreadConstraints", List(&Object(&TOPOLOGY_SPREAD_CONSTRAINT)))
            .warned_standalone(PENDING_UNLESS_MATCHED),
        field("volumes", List(&Object(&VOLUME))),
    ],
);
pub(super) static AFFINITY: Object = object(
    "Affinity",
    &[
        field("nodeAffinity", Object(&NODE_AFFINITY)),
        field("podAffinity", Object(&POD_AFFINITY)),
        field("podAntiAffinity", Object(&POD_ANTI_AFFINITY)),
    ],
);
pub(super) static NODE_AFFINITY: Object = object(
    "NodeAffinity",
    &[
        field("preferredDuringSchedulingIgnoredDuringExecution", List(&Object(&PREFERRED_SCHEDULING_TERM))),
        field("requiredDuringSchedulingIgnoredDuringExecution", Object(&NODE_SELECTOR)),
    ],
);
pub(super) static PREFERRED_SCHEDULING_TERM: Object =
    object("PreferredSchedulingTerm", &[field("preference", Object(&NODE_SELECTOR_TERM)), field("weight", Int32)]);
pub(super) static NODE_SELECTOR_TERM: Object = object(
    "NodeSelectorTerm",
    &[
        field("matchExpressions", List(&Object(&NODE_SELECTOR_REQUIREMENT))),
        field("matchFields", List(&Object(&NODE_SELECTOR_REQUIREMENT))),
    ],
);
pub(super) static NODE_SELECTOR_REQUIREMENT: Object =
    object("NodeSelectorRequirement", &[field("key", Str), field("operator", Str), field("values", List(&Str))]);
pub(super) static NODE_SELECTOR: Object =
    object("NodeSelector", &[field("nodeSelectorTerms", List(&Object(&NODE_SELECTOR_TERM)))]);
pub(super) static POD_AFFINITY: Object = object(
    "PodAffinity",
    &[
        field("preferredDuringSchedulingIgnoredDuringExecution", List(&Object(&WEIGHTED_POD_AFFINITY_TERM))),
        field("requiredDuringSchedulingIgnoredDuringExecution", List(&Object(&POD_AFFINITY_TERM))),
    ],
);
pub(super) static WEIGHTED_POD_AFFINITY_TERM: Object =
    object("WeightedPodAffinityTerm", &[field("podAffinityTerm", Object(&POD_AFFINITY_TERM)), field("weight", Int32)]);
pub(super) static POD_AFFINITY_TERM: Object = object(
    "PodAffinityTerm",
    &[
        field("labelSelector", Object(&LABEL_SELECTOR)),
        field("matchLabelKeys", List(&Str)),
        field("mismatchLabelKeys", List(&Str)),
        field("namespaceSelector", Object(&LABEL_SELECTOR)),
        field("namespaces", List(&Str)),
        field("topologyKey", Str),
    ],
);
pub(super) static POD_ANTI_AFFINITY: Object = object(
    "PodAntiAffinity",
    &[
        field("preferredDuringSchedulingIgnoredDuringExecution", List(&Object(&WEIGHTED_POD_AFFINITY_TERM))),
        field("requiredDuringSchedulingIgnoredDuringExecution", List(&Object(&POD_AFFINITY_TERM))),
    ],
);
pub(super) static POD_DNS_CONFIG: Object = object(
    "PodDNSConfig",
    &[
        field("nameservers", List(&Str)),
        field("options", List(&Object(&POD_DNS_CONFIG_OPTION))),
        field("searches", List(&Str)),
    ],
);
pub(super) static POD_DNS_CONFIG_OPTION: Object =
    object("PodDNSConfigOption", &[field("name", Str), field("value", Str)]);
pub(super) static EVICTION_RESPONDER: Object =
    object("EvictionResponder", &[field("name", Str), field("priority", Int32)]);
pub(super) static HOST_ALIAS: Object = object("HostAlias", &[field("hostnames", List(&Str)), field("ip", Str)]);
pub(super) static POD_OS: Object = object("PodOS", &[field("name", Str)]);
pub(super) static POD_READINESS_GATE: Object = object("PodReadinessGate", &[field("conditionType", Str)]);
pub(super) static POD_RESOURCE_CLAIM: Object = object(
    "PodResourceClaim",
    &[field("name", Str), field("resourceClaimName", Str), field("resourceClaimTemplateName", Str)],
);
pub(super) static POD_SCHEDULING_GATE: Object = object("PodSchedulingGate", &[field("name", Str)]);
pub(super) static POD_SCHEDULING_GROUP: Object = object("PodSchedulingGroup", &[field("podGroupName", Str)]);
pub(super) static TOLERATION: Object = object(
    "Toleration",
    &[
        field("effect", Str),
        field("key", Str),
        field("operator", Str),
        field("tolerationSeconds", Int64),
        field("value", Str),
    ],
);
pub(super) static TOPOLOGY_SPREAD_CONSTRAINT: Object = object(
    "TopologySpreadConstraint",
    &[
        field("labelSelector", Object(&LABEL_SELECTOR)),
        field("matchLabelKeys", List(&Str)),
        field("maxSkew", Int32),
        field("minDomains", Int32),
        field("nodeAffinityPolicy", Str),
        field("nodeTaintsPolicy", Str),
        field("topologyKey", Str),
        field("whenUnsatisfiable", Str),
    ],
);
