//! Manifest schema of Services, Endpoints, EndpointSlices and NetworkPolicies.

use super::Support::{Partial, Warned};
use super::Type::*;
use super::meta::{LABEL_SELECTOR, OBJECT_META};
use super::{Field, Object, field, object};

const PROTOCOL: Field =
    field("protocol", Str).only(&["", "TCP", "UDP"], Warned("guests have only TCP and UDP sockets, not SCTP"));

pub(super) static SERVICE: Object = object(
    "Service",
    &[
        field("apiVersion", Str),
        field("kind", Str),
        field("metadata", Object(&OBJECT_META)),
        field("spec", Object(&SERVICE_SPEC)),
        field("status", Any).warned("it is ignored; the node writes status itself"),
    ],
);
static SERVICE_SPEC: Object = object(
    "ServiceSpec",
    &[
        field("allocateLoadBalancerNodePorts", Bool),
        field("clusterIP", Str),
        field("clusterIPs", List(&Str)),
        field("externalIPs", List(&Str)),
        field("externalName", Str),
        field("externalTrafficPolicy", Str),
        field("healthCheckNodePort", Int32).with(Partial("the port is reserved, but serves no health check")),
        field("internalTrafficPolicy", Str),
        field("ipFamilies", List(&Str)).with(Partial("Services are single-stack IPv4")),
        field("ipFamilyPolicy", Str).with(Partial("Services are single-stack IPv4")),
        field("loadBalancerClass", Str),
        field("loadBalancerIP", Str).warned("a load balancer uses the node's addresses"),
        field("loadBalancerSourceRanges", List(&Str)),
        field("ports", List(&Object(&SERVICE_PORT))),
        field("publishNotReadyAddresses", Bool),
        field("selector", Map(&Str)),
        field("sessionAffinity", Str),
        field("sessionAffinityConfig", Object(&SESSION_AFFINITY_CONFIG)),
        field("trafficDistribution", Str),
        field("type", Str),
    ],
);
static SERVICE_PORT: Object = object(
    "ServicePort",
    &[
        field("appProtocol", Str),
        field("name", Str),
        field("nodePort", Int32),
        field("port", Int32),
        PROTOCOL,
        field("targetPort", IntOrString),
    ],
);
static SESSION_AFFINITY_CONFIG: Object =
    object("SessionAffinityConfig", &[field("clientIP", Object(&CLIENT_IP_CONFIG))]);
static CLIENT_IP_CONFIG: Object = object("ClientIPConfig", &[field("timeoutSeconds", Int32)]);

pub(super) static ENDPOINTS: Object = object(
    "Endpoints",
    &[
        field("apiVersion", Str),
        field("kind", Str),
        field("metadata", Object(&OBJECT_META)),
        field("subsets", List(&Object(&ENDPOINT_SUBSET))),
    ],
);
static ENDPOINT_SUBSET: Object = object(
    "EndpointSubset",
    &[
        field("addresses", List(&Object(&ENDPOINT_ADDRESS))),
        field("notReadyAddresses", List(&Object(&ENDPOINT_ADDRESS))),
        field("ports", List(&Object(&ENDPOINT_PORT))),
    ],
);
static ENDPOINT_ADDRESS: Object = object(
    "EndpointAddress",
    &[field("hostname", Str), field("ip", Str), field("nodeName", Str), field("targetRef", Object(&OBJECT_REFERENCE))],
);
/// Endpoints and EndpointSlices have distinct port types with the same name and the same fields.
static ENDPOINT_PORT: Object =
    object("EndpointPort", &[field("appProtocol", Str), field("name", Str), field("port", Int32), PROTOCOL]);
static OBJECT_REFERENCE: Object = object(
    "ObjectReference",
    &[
        field("apiVersion", Str),
        field("fieldPath", Str),
        field("kind", Str),
        field("name", Str),
        field("namespace", Str),
        field("resourceVersion", Str),
        field("uid", Str),
    ],
);

pub(super) static ENDPOINT_SLICE: Object = object(
    "EndpointSlice",
    &[
        field("addressType", Str),
        field("apiVersion", Str),
        field("endpoints", List(&Object(&ENDPOINT))),
        field("kind", Str),
        field("metadata", Object(&OBJECT_META)),
        field("ports", List(&Object(&ENDPOINT_PORT))),
    ],
);
static ENDPOINT: Object = object(
    "Endpoint",
    &[
        field("addresses", List(&Str)),
        field("conditions", Object(&ENDPOINT_CONDITIONS)),
        field("deprecatedTopology", Map(&Str)).warned("it is ignored"),
        field("hints", Object(&ENDPOINT_HINTS)).warned("routing does not consider topology"),
        field("hostname", Str),
        field("nodeName", Str),
        field("targetRef", Object(&OBJECT_REFERENCE)),
        field("zone", Str),
    ],
);
static ENDPOINT_CONDITIONS: Object =
    object("EndpointConditions", &[field("ready", Bool), field("serving", Bool), field("terminating", Bool)]);
static ENDPOINT_HINTS: Object = object(
    "EndpointHints",
    &[field("forNodes", List(&Object(&FOR_NODE))), field("forZones", List(&Object(&FOR_ZONE)))],
);
static FOR_NODE: Object = object("ForNode", &[field("name", Str)]);
static FOR_ZONE: Object = object("ForZone", &[field("name", Str)]);

pub(super) static NETWORK_POLICY: Object = object(
    "NetworkPolicy",
    &[
        field("apiVersion", Str),
        field("kind", Str),
        field("metadata", Object(&OBJECT_META)),
        field("spec", Object(&NETWORK_POLICY_SPEC)),
    ],
);
static NETWORK_POLICY_SPEC: Object = object(
    "NetworkPolicySpec",
    &[
        field("egress", List(&Object(&EGRESS_RULE))),
        field("ingress", List(&Object(&INGRESS_RULE))),
        field("podSelector", Object(&LABEL_SELECTOR)),
        field("policyTypes", List(&Str)),
    ],
);
static EGRESS_RULE: Object = object(
    "NetworkPolicyEgressRule",
    &[field("ports", List(&Object(&POLICY_PORT))), field("to", List(&Object(&POLICY_PEER)))],
);
static INGRESS_RULE: Object = object(
    "NetworkPolicyIngressRule",
    &[field("from", List(&Object(&POLICY_PEER))), field("ports", List(&Object(&POLICY_PORT)))],
);
static POLICY_PORT: Object =
    object("NetworkPolicyPort", &[field("endPort", Int32), field("port", IntOrString), PROTOCOL]);
static POLICY_PEER: Object = object(
    "NetworkPolicyPeer",
    &[
        field("ipBlock", Object(&IP_BLOCK)),
        field("namespaceSelector", Object(&LABEL_SELECTOR)),
        field("podSelector", Object(&LABEL_SELECTOR)),
    ],
);
static IP_BLOCK: Object = object("IPBlock", &[field("cidr", Str), field("except", List(&Str))]);
