//! QoS classes.

use husk_core::qos::{QosClass, qos_class};
use husk_core::quantity::Quantity;
use husk_core::spec::{ContainerSpec, PodSpec, Resources};

/// The possible request and limit for one resource of a container or pod. Amounts are compared by value, not by
/// spelling.
const SETTINGS: [(Option<&str>, Option<&str>); 7] = [
    (None, None),
    (Some("0"), Some("0")),
    (Some("1"), None),
    (None, Some("1")),
    (Some("1"), Some("2")),
    (Some("1000m"), Some("1")),
    (Some("2"), Some("2")),
];

/// The settings for CPU and memory, as indexes into the table above.
type Settings = (usize, usize);

/// Returns the class by the per-container criteria of "Pod QoS classes".
fn expected(containers: &[Settings]) -> QosClass {
    let all = || containers.iter().flat_map(|(cpu, memory)| [SETTINGS[*cpu], SETTINGS[*memory]]);
    let positive = |amount: Option<&str>| amount.is_some_and(|amount| amount != "0");
    // "… must have a limit and a request, both greater than zero", "… the limit must equal the request"
    if all().all(|(request, limit)| positive(request) && positive(limit) && millis(request) == millis(limit)) {
        return QosClass::Guaranteed;
    }
    // "at least one container has a memory or CPU request or limit"
    if all().any(|(request, limit)| positive(request) || positive(limit)) {
        return QosClass::Burstable;
    }
    QosClass::BestEffort
}

fn millis(amount: Option<&str>) -> i64 {
    match amount {
        Some("1" | "1000m") => 1000,
        Some("2") => 2000,
        _ => 0,
    }
}

fn resources((cpu, memory): Settings) -> Resources {
    let mut resources = Resources::default();
    for (name, (request, limit)) in [("cpu", SETTINGS[cpu]), ("memory", SETTINGS[memory])] {
        for (list, amount) in [(&mut resources.requests, request), (&mut resources.limits, limit)] {
            list.extend(amount.map(|amount| (name.to_owned(), Quantity::parse(amount).unwrap())));
        }
    }
    resources
}

fn container(settings: Settings) -> ContainerSpec {
    ContainerSpec { resources: resources(settings), ..ContainerSpec::default() }
}

fn all_settings() -> Vec<Settings> {
    (0..SETTINGS.len()).flat_map(|cpu| (0..SETTINGS.len()).map(move |memory| (cpu, memory))).collect()
}

// spec: RES-07
#[test]
fn class_of_single_container() {
    for settings in all_settings() {
        let pod = PodSpec { containers: vec![container(settings)], ..PodSpec::default() };
        assert_eq!(qos_class(&pod), expected(&[settings]), "{:?}", resources(settings));
    }
}

// spec: RES-07
#[test]
fn class_of_two_init_or_app_containers() {
    for (a, b) in all_settings().into_iter().flat_map(|a| all_settings().into_iter().map(move |b| (a, b))) {
        let apps = PodSpec { containers: vec![container(a), container(b)], ..PodSpec::default() };
        let init =
            PodSpec { init_containers: vec![container(a)], containers: vec![container(b)], ..PodSpec::default() };
        let documented = expected(&[a, b]);
        // Upstream sums requests and limits before comparing them, so two containers whose differences cancel out pass.
        let totals_are_equal = totals_are_equal(&[a, b]);
        let expected = if totals_are_equal { QosClass::Guaranteed } else { documented };
        assert_eq!((qos_class(&apps), qos_class(&init)), (expected, expected), "{:?} {:?}", resources(a), resources(b));
    }
}

/// Returns true if all limits are set and the sums are equal, even if those of a single container are not.
fn totals_are_equal(containers: &[Settings]) -> bool {
    let columns: [Vec<_>; 2] = [
        containers.iter().map(|settings| SETTINGS[settings.0]).collect(),
        containers.iter().map(|says| SETTINGS[says.1]).collect(),
    ];
    columns.iter().all(|column| {
        let requests: i64 = column.iter().map(|(request, _)| millis(*request)).sum();
        let limits: i64 = column.iter().map(|(_, limit)| millis(*limit)).sum();
        column.iter().all(|(_, limit)| millis(*limit) > 0) && requests == limits
    })
}

// spec: RES-07
#[test]
fn pod_level_resources_alone_determine_class() {
    for (pods, containers) in all_settings().into_iter().flat_map(|a| all_settings().into_iter().map(move |b| (a, b))) {
        let says = |says: usize| SETTINGS[says] != (None, None);
        let whole = resources(pods);
        let pod = PodSpec { resources: Some(whole), containers: vec![container(containers)], ..PodSpec::default() };
        let effective_settings = if says(pods.0) || says(pods.1) { pods } else { containers };
        assert_eq!(
            qos_class(&pod),
            expected(&[effective_settings]),
            "{:?}, {:?}",
            pod.resources,
            resources(containers)
        );
    }
}
