//! The amounts that one object is charged, by the names that a quota uses for them.

use husk_api::{core_spec, from_json, k8s, storage, view};
use husk_core::quantity::{Notation, Quantity};
use husk_core::resources::{pod_limits, pod_requests};
use husk_core::spec::{PodSpec, ResourceList};
use jiff::Timestamp;
use serde_json::Value;

use crate::objects::extended_resources::is_extended;
use crate::resource::Resource;
use crate::resources::quantities::resource_list;
use crate::resources::versions::is_alias;
use crate::resources::{PERSISTENT_VOLUME_CLAIMS, PODS, RESOURCES, SERVICES};

/// The resources of containers that a quota limits by their requests and by their limits.
const COMPUTE: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
/// The resources whose objects are also counted without the prefix `count/`.
const COUNTED: [&str; 6] =
    ["configmaps", "persistentvolumeclaims", "replicationcontrollers", "resourcequotas", "secrets", "services"];
/// The text between a storage class and the resource that a quota limits for that class.
const CLASS_INFIX: &str = ".storageclass.storage.k8s.io/";

/// Returns whether two resources have the same objects.
pub(super) fn is_same_kind(a: &Resource, b: &Resource) -> bool {
    a.plural == b.plural && a.group == b.group
}

/// Returns the resource whose objects use a name in `spec.hard`, or `None` if no served object does.
pub(super) fn resource_of(name: &str) -> Option<&'static Resource> {
    if let Some(counted) = name.strip_prefix("count/").or(COUNTED.contains(&name).then_some(name)) {
        let wanted = counted.split_once('.').unwrap_or((counted, ""));
        let found = RESOURCES.iter().find(|it| (it.plural, it.group) == wanted && !is_alias(it));
        // As upstream, events are exempt.
        return found.copied().filter(|it| it.namespaced && it.verbs.contains(&"delete") && it.kind != "Event");
    }

    let of_class = name.split_once(CLASS_INFIX).map_or(name, |(_, rest)| rest);
    let requested = name.strip_prefix("requests.").unwrap_or(name);
    let is_compute = COMPUTE.contains(&name.strip_prefix("limits.").unwrap_or(requested));
    match name {
        "services.nodeports" | "services.loadbalancers" => Some(&SERVICES),
        _ if matches!(of_class, "requests.storage" | "persistentvolumeclaims") => Some(&PERSISTENT_VOLUME_CLAIMS),
        _ if name == "pods" || is_compute || is_huge_page(requested) => Some(&PODS),
        _ => (requested != name && is_extended(requested)).then_some(&PODS),
    }
}

fn is_huge_page(name: &str) -> bool {
    name.starts_with("hugepages-")
}

fn number(count: usize) -> Quantity {
    Quantity::new(i64::try_from(count).unwrap_or(i64::MAX), Notation::Decimal)
}

/// Returns the amounts that an object is charged.
pub(crate) fn usage(resource: &Resource, object: &Value) -> ResourceList {
    let mut list = ResourceList::from([(format!("count/{}", resource.qualified()), number(1))]);
    if resource.group.is_empty() && COUNTED.contains(&resource.plural) {
        list.insert(resource.plural.into(), number(1));
    }

    match resource.kind {
        "Pod" if is_charged(object) => add_pod(&mut list, object),
        "Service" => add_service(&mut list, view::Service::new(object).spec()),
        "PersistentVolumeClaim" => add_claim(&mut list, object),
        _ => {}
    }
    list
}

/// Returns whether a pod is charged for more than its object: it has neither finished nor outlived its grace period.
fn is_charged(pod: &Value) -> bool {
    let metadata = view::meta(pod);
    let deleted = metadata.deletion_timestamp().and_then(|time| time.parse::<Timestamp>().ok());
    let deadline = deleted.zip(metadata.deletion_grace_period_seconds());
    let is_stuck =
        deadline.is_some_and(|(time, grace)| time.as_second().saturating_add(grace) < Timestamp::now().as_second());

    !is_stuck && !view::Pod::new(pod).has_finished()
}

/// Returns the spec of a pod in the form of the core, or `None` if the object is malformed.
pub(crate) fn pod_spec(pod: &Value) -> Option<PodSpec> {
    let spec = from_json::<k8s::PodSpec>(&pod["spec"]).ok()?;
    Some(core_spec(&k8s::Pod { spec: Some(spec), ..k8s::Pod::default() }))
}

fn add_pod(list: &mut ResourceList, pod: &Value) {
    list.insert("pods".into(), number(1));
    let Some(mut spec) = pod_spec(pod) else { return };
    include_pending_resize(&mut spec, view::Pod::new(pod).status());

    for (name, amount) in pod_requests(&spec) {
        let is_standard = COMPUTE.contains(&name.as_str()) || is_huge_page(&name);
        if is_standard || is_extended(&name) {
            list.insert(format!("requests.{name}"), amount.clone());
        }
        if is_standard {
            list.insert(name, amount);
        }
    }

    let limits = pod_limits(&spec).into_iter().filter(|(name, _)| COMPUTE.contains(&name.as_str()));
    list.extend(limits.map(|(name, amount)| (format!("limits.{name}"), amount)));
}

/// Raises each container's resources to those that it still has, so that a resize frees quota only once it is done.
fn include_pending_resize(spec: &mut PodSpec, status: view::PodStatus<'_>) {
    let statuses = || status.container_statuses().chain(status.init_container_statuses());
    for container in spec.containers.iter_mut().chain(&mut spec.init_containers) {
        let Some(status) = statuses().find(|status| status.name() == container.name.as_str()) else { continue };
        let resources = &mut container.resources;
        let held = status.resources();
        for (held, desired) in [(held.requests(), &mut resources.requests), (held.limits(), &mut resources.limits)] {
            for (name, actual) in resource_list(&held.json().tree()) {
                if let Some(amount) = desired.get_mut(&name).filter(|amount| **amount < actual) {
                    *amount = actual;
                }
            }
        }
    }
}

fn add_service(list: &mut ResourceList, spec: view::ServiceSpec<'_>) {
    let is_load_balancer = spec.type_() == "LoadBalancer";
    let allocates_all =
        spec.type_() == "NodePort" || is_load_balancer && spec.allocate_load_balancer_node_ports() != Some(false);
    let has_node_port =
        |port: &view::ServicePort<'_>| allocates_all || port.node_port().is_some_and(|number| number != 0);

    list.insert("services.loadbalancers".into(), number(is_load_balancer.into()));
    list.insert("services.nodeports".into(), number(spec.ports().filter(has_node_port).count()));
}

fn add_claim(list: &mut ResourceList, claim: &Value) {
    let fields = view::PersistentVolumeClaim::new(claim);
    let sizes = [fields.spec().resources().requests(), fields.status().allocated_resources()];
    let size = sizes.into_iter().filter_map(|sizes| sizes.get("storage")?.quantity()).max();
    list.extend(size.clone().map(|size| ("requests.storage".into(), size)));

    if let Some(class) = storage::class_name(claim).filter(|class| !class.is_empty()) {
        list.insert(format!("{class}{CLASS_INFIX}persistentvolumeclaims"), number(1));
        list.extend(size.map(|size| (format!("{class}{CLASS_INFIX}requests.storage"), size)));
    }
}
