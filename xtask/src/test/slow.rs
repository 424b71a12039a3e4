//! The tests of the workspace that their cost keeps out of the default tier, or out of its quick part.

/// A package, a top-level module of its integration tests, and the prefixes of some tests in that module.
type Tests = (&'static str, &'static str, &'static [&'static str]);

/// The tests of the default tier that `--quick` leaves to `--rest`: random and exhaustive searches, attacks and load.
const LONG: &[Tests] = &[
    ("husk-cluster", "outages", &["node_converges_after_random_"]),
    ("husk-controllers", "controllers_sim", &["random::", ".*_at_every_write", ".*_(is|are)_limited"]),
    ("husk-core", "capacity", &["property::"]),
    ("husk-meter", "differential", &["dense_", "smith_"]),
    ("husk-sim", "simulator", &["random_"]),
    ("husk-store", "cuts", &[""]),
    ("husk-store", "damage", &["random_"]),
    ("husk-store", "large", &[""]),
    ("husk-store", "power_loss", &[""]),
    ("husk-store", "unreadable", &["power_cut_"]),
    ("husk-tests", "agent", &["compat::flags::", "releases::", "usage::top_"]),
    ("husk-tests", "hostile", &[""]),
];

/// The tests of the shard `slow`. They wait for long timers, start a control plane, run thousands of pods or cases, or
/// compile the toolbox for themselves.
const SLOW: &[Tests] = &[
    ("husk-agent", "cluster", &["evictions::", "node::", "offline::", "pods::"]),
    ("husk-agent", "containers", &["exec::exec_streams_fifty_megabytes"]),
    (
        "husk-apiserver",
        "it",
        &[
            "kubectl::",
            "kubectl_pods::pod_lifecycle_",
            "kubectl_services::every_",
            "workloads::kubectl::every_",
            "port_forward::kubectl::session_survives_a_pod",
        ],
    ),
    ("husk-cluster", "join", &["recovery::", "requests::requests_await_"]),
    ("husk-core", "property", &["invariants_hold_for_random_"]),
    ("husk-engine", "file_system", &["differential::", "sqlite::"]),
    ("husk-engine", "it", &["churn::", "metering::budgets_and_kill_"]),
    ("husk-engine", "toolbox_corpus", &[""]),
    ("husk-release", "model", &["long_"]),
    ("husk-store", "cuts", &["many_"]),
    ("husk-store", "journal", &["damage_to_any_sector_", "power_cuts_with_damage_"]),
    ("husk-store", "large", &["power_cut_during_"]),
    ("husk-store", "power_loss", &["power_cuts_never_"]),
    ("husk-store", "simulator", &[""]),
    (
        "husk-tests",
        "agent",
        &[
            "adapters::",
            "bad_pods::",
            "clocks::",
            "compat::data::killed_",
            "compat::trial::",
            "compiled_code::",
            "configuration::open_file_limit_",
            "cut_pulls::",
            "damage::",
            "devices::only_present_",
            "devices::restarted_",
            "disks::",
            "evictions::",
            "examples::",
            "full_disk::",
            "hung_volumes::hung_",
            "joining::",
            "many_crashes::",
            "many_pods::",
            "memory::",
            "neighbours::service_survives_(drawn|p3)_",
            "packed_node::jobs_run_",
            "read_only::",
            "releases::history::long_",
            "shortages::",
            "shutdown::clean_restart_resumes_a_thousand",
            "shutdown::shutdown_with_grace_period_recreates_a_thousand",
            "stalls::",
            "static_pods::corrupt_state_",
            "status_page::status_has_usage_history",
            "unwritable::",
            "wear::",
        ],
    ),
    ("husk-tests", "cli", &["builtin::agent_runs_and_debugs_", "builtin::concurrent_runs_"]),
    ("husk-tests", "clouds", &[""]),
    ("husk-tests", "fleet", &[""]),
    ("husk-tests", "hostile", &["buffers::", "devices::", "files::file_system_abuse_", "modules::"]),
    ("husk-tests", "init", &["dhcp::slow_server_", "power_cuts::"]),
    ("husk-tests", "modbus", &["polling::readings_are_buffered_"]),
    ("husk-tests", "network", &["dns_faults::broken_search_domain_", "http_server::only_abandoned_", "long_link::"]),
    ("husk-tests", "soak", &["nodes_recover_"]),
    ("husk-tests", "workloads", &["seeds::grpc_liveness_", "seeds::restart_policies_"]),
];

/// The nextest filter expression for the unit tests of the shard `slow`.
const SLOW_UNIT_TESTS: &str = "(package(husk-agent) & test(/^trials::tests::model::long_/))";

/// The nextest filter expression for the tests of a node in a real cluster, except those of scale.
pub(super) const CLUSTER_TESTS: &str = "kind(test) & ((package(husk-agent) & test(/^cluster::/)) \
    | (package(husk-cluster) & test(/^(join|streams::control_plane|streams::relay)::/)) \
    | (package(husk-tests) & test(/^(fleet|agent::joining)::/) & not test(/^fleet::(changes|fifty)::/)))";

/// Returns the nextest filter expression that selects the slow tests.
pub(super) fn filter() -> String {
    format!("{} | {SLOW_UNIT_TESTS}", expression(SLOW))
}

/// Returns the nextest filter expression that selects the [`LONG`] tests.
pub(super) fn long_filter() -> String {
    expression(LONG)
}

fn expression(tests: &[Tests]) -> String {
    let modules = tests.iter().map(|(package, module, prefixes)| {
        format!("(package({package}) & kind(test) & test(/^{module}::({})/))", prefixes.join("|"))
    });
    modules.collect::<Vec<_>>().join(" | ")
}
