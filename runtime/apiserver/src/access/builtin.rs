//! The built-in ClusterRoles and ClusterRoleBindings.
//!
//! The roles also name common resources that Husk does not serve, so that an `admin` can create the Roles of manifests
//! that were written for a cluster.

use serde_json::{Value, json};

use crate::access::user::{AUTHENTICATED, MASTERS, UNAUTHENTICATED};
use crate::resource::Resource;
use crate::resources::access::{CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, RBAC_GROUP};

/// Annotation that a user sets to `false` to keep changes to a built-in object.
pub(super) const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";

/// Space-separated verbs, an API group or [`URLS`], and space-separated resources or URLs.
type Rule = (&'static str, &'static str, &'static str);

/// Stands in for the API group in a rule for non-resource URLs.
const URLS: &str = "/";
const READ: &str = "get list watch";
const WRITE: &str = "create delete deletecollection patch update";

const VIEW: &[Rule] = &[
    (
        READ,
        "",
        "bindings configmaps endpoints events limitranges namespaces namespaces/status persistentvolumeclaims \
         persistentvolumeclaims/status pods pods/log pods/status pods/timeline podtemplates replicationcontrollers \
         replicationcontrollers/scale replicationcontrollers/status resourcequotas resourcequotas/status \
         serviceaccounts services services/status",
    ),
    (READ, "discovery.k8s.io", "endpointslices"),
    (READ, "events.k8s.io", "events"),
    (
        READ,
        "apps",
        "controllerrevisions daemonsets daemonsets/status deployments deployments/scale deployments/status replicasets \
         replicasets/scale replicasets/status statefulsets statefulsets/scale statefulsets/status",
    ),
    (READ, "autoscaling", "horizontalpodautoscalers horizontalpodautoscalers/status"),
    (READ, "batch", "cronjobs cronjobs/status jobs jobs/status"),
    (READ, "policy", "poddisruptionbudgets poddisruptionbudgets/status"),
    (READ, "networking.k8s.io", "ingresses ingresses/status networkpolicies"),
    (READ, "scheduling.k8s.io", "compositepodgroups compositepodgroups/status podgroups podgroups/status workloads"),
    (READ, "metrics.k8s.io", "nodes pods"),
];

const EDIT: &[Rule] = &[
    (READ, "", "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy"),
    ("impersonate", "", "serviceaccounts"),
    ("create", "", "pods/eviction serviceaccounts/token"),
    (
        WRITE,
        "",
        "configmaps events persistentvolumeclaims pods pods/attach pods/exec pods/portforward pods/proxy podtemplates \
         replicationcontrollers replicationcontrollers/scale secrets serviceaccounts services services/proxy",
    ),
    (WRITE, "events.k8s.io", "events"),
    (
        WRITE,
        "apps",
        "daemonsets deployments deployments/rollback deployments/scale replicasets replicasets/scale statefulsets \
         statefulsets/scale",
    ),
    (WRITE, "autoscaling", "horizontalpodautoscalers"),
    (WRITE, "batch", "cronjobs jobs"),
    (WRITE, "policy", "poddisruptionbudgets"),
    (WRITE, "networking.k8s.io", "ingresses networkpolicies"),
    (WRITE, "scheduling.k8s.io", "compositepodgroups podgroups workloads"),
    ("create delete deletecollection get list patch update watch", "coordination.k8s.io", "leases"),
];

const ADMIN: &[Rule] = &[
    ("create", "authorization.k8s.io", "localsubjectaccessreviews"),
    ("create delete deletecollection get list patch update watch", RBAC_GROUP, "rolebindings roles"),
];

/// The name of each role, the role that aggregates it, and its rules. A role without rules is itself an aggregate.
const ROLES: &[(&str, &str, &[Rule])] = &[
    ("cluster-admin", "", &[("*", "*", "*"), ("*", URLS, "*")]),
    (
        "system:discovery",
        "",
        &[("get", URLS, "/api /api/* /apis /apis/* /healthz /livez /openapi /openapi/* /readyz /version /version/")],
    ),
    (
        "system:basic-user",
        "",
        &[
            ("create", "authorization.k8s.io", "selfsubjectaccessreviews selfsubjectrulesreviews"),
            ("create", "authentication.k8s.io", "selfsubjectreviews"),
        ],
    ),
    ("system:public-info-viewer", "", &[("get", URLS, "/healthz /livez /readyz /version /version/")]),
    ("system:monitoring", "", &[("get", URLS, "/healthz /healthz/* /livez /livez/* /metrics /readyz /readyz/*")]),
    (
        "system:auth-delegator",
        "",
        &[
            ("create", "authentication.k8s.io", "tokenreviews"),
            ("create", "authorization.k8s.io", "subjectaccessreviews"),
        ],
    ),
    ("system:aggregate-to-view", "view", VIEW),
    ("system:aggregate-to-edit", "edit", EDIT),
    ("system:aggregate-to-admin", "admin", ADMIN),
    ("view", "edit", &[]),
    ("edit", "admin", &[]),
    ("admin", "", &[]),
];

/// The roles that are bound under their own name, and the groups that they are bound to.
const BINDINGS: &[(&str, &[&str])] = &[
    ("cluster-admin", &[MASTERS]),
    ("system:discovery", &[AUTHENTICATED]),
    ("system:basic-user", &[AUTHENTICATED]),
    ("system:public-info-viewer", &[AUTHENTICATED, UNAUTHENTICATED]),
    ("system:monitoring", &["system:monitoring"]),
];

/// Returns the built-in ClusterRoles. Those that aggregate others have no rules yet.
pub(super) fn roles() -> Vec<Value> {
    let label = |aggregate: &str| format!("{RBAC_GROUP}/aggregate-to-{aggregate}");
    let role = |(name, aggregate, rules): &(&str, &str, &[Rule])| {
        let mut role = object(&CLUSTER_ROLES, name);
        if !aggregate.is_empty() {
            role["metadata"]["labels"][label(aggregate)] = "true".into();
        }
        if rules.is_empty() {
            role["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": {label(name): "true"}}]});
        } else {
            role["rules"] = rules.iter().map(rule).collect();
        }
        role
    };
    ROLES.iter().map(role).collect()
}

/// Returns the built-in ClusterRoleBindings.
pub(super) fn bindings() -> Vec<Value> {
    let reference = |kind: &str, name: &str| json!({"apiGroup": RBAC_GROUP, "kind": kind, "name": name});
    let binding = |(name, groups): &(&str, &[&str])| {
        let mut binding = object(&CLUSTER_ROLE_BINDINGS, name);
        binding["roleRef"] = reference(CLUSTER_ROLES.kind, name);
        binding["subjects"] = groups.iter().map(|group| reference("Group", group)).collect();
        binding
    };
    BINDINGS.iter().map(binding).collect()
}

fn object(resource: &Resource, name: &str) -> Value {
    json!({
        "apiVersion": resource.api_version(),
        "kind": resource.kind,
        "metadata": {
            "name": name,
            "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
            "annotations": {AUTOUPDATE: "true"},
        },
    })
}

fn rule((verbs, group, targets): &Rule) -> Value {
    let words = |words: &str| words.split(' ').collect::<Value>();
    match *group {
        URLS => json!({"verbs": words(verbs), "nonResourceURLs": words(targets)}),
        group => json!({"verbs": words(verbs), "apiGroups": [group], "resources": words(targets)}),
    }
}
