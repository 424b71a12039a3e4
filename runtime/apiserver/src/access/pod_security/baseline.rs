//! The checks of the level `baseline`.

use serde_json::Value;

use super::subject::{Subject, Violation, counted, except, plural, quoted};
use crate::access::{list, text, texts};

const CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE SETFCAP SETGID \
    SETPCAP SETUID SYS_CHROOT";

/// The safe sysctls, by the minor version that first allows them.
const SYSCTLS: [(u32, &str); 4] = [
    (
        0,
        "kernel.shm_rmid_forced net.ipv4.ip_local_port_range net.ipv4.tcp_syncookies net.ipv4.ping_group_range \
         net.ipv4.ip_unprivileged_port_start",
    ),
    (27, "net.ipv4.ip_local_reserved_ports"),
    (
        29,
        "net.ipv4.tcp_keepalive_time net.ipv4.tcp_fin_timeout net.ipv4.tcp_keepalive_intvl \
         net.ipv4.tcp_keepalive_probes",
    ),
    (32, "net.ipv4.tcp_rmem net.ipv4.tcp_wmem"),
];

/// Returns the violations of a pod. With `is_restricted`, the checks that this stricter level replaces are skipped.
pub(super) fn check(pod: &Subject<'_>, is_restricted: bool) -> Vec<Violation> {
    let unless_replaced_since = |minor: u32, check: fn(&Subject<'_>) -> Option<Violation>| {
        if is_restricted && pod.minor >= minor { None } else { check(pod) }
    };
    let found = [
        app_armor(pod),
        unless_replaced_since(22, capabilities),
        host_namespaces(pod),
        unless_replaced_since(0, host_paths),
        host_ports(pod),
        probe_hosts(pod),
        privileged(pod),
        unless_replaced_since(35, proc_mount).filter(|_| !pod.has_user_namespace()),
        se_linux(pod),
        unless_replaced_since(19, seccomp),
        sysctls(pod),
        host_process(pod),
        image_paths(pod),
    ];
    found.into_iter().flatten().collect()
}

fn app_armor(pod: &Subject<'_>) -> Option<Violation> {
    let offenders = pod.with_forbidden_profile("appArmorProfile");
    let is_allowed = |value: &str| matches!(value, "" | "runtime/default") || value.starts_with("localhost/");
    let annotations = pod.annotations.as_object().into_iter().flatten().filter(|(key, value)| {
        key.starts_with("container.apparmor.security.beta.kubernetes.io/") && !is_allowed(text(value))
    });
    let annotations: Vec<String> = annotations.map(|(key, value)| format!("{key}={value}")).collect();
    let mut setters: Vec<String> = offenders.names().into_iter().collect();
    setters.extend((!annotations.is_empty()).then(|| plural("annotation", annotations.len())));
    let values = [offenders.values(), annotations].concat();
    let reason = if values.len() == 1 { "forbidden AppArmor profile" } else { "forbidden AppArmor profiles" };
    let detail = || format!("{} must not set AppArmor profile type to {}", setters.join(" and "), quoted(&values));
    (!values.is_empty()).then(|| (reason, detail()))
}

fn capabilities(pod: &Subject<'_>) -> Option<Violation> {
    Some(("non-default capabilities", added_capabilities(pod, CAPABILITIES)?))
}

/// Describes the containers that add capabilities other than the space-separated `allowed` ones.
pub(super) fn added_capabilities(pod: &Subject<'_>, allowed: &str) -> Option<String> {
    let found =
        pod.in_containers(&|container| except(texts(&container["securityContext"]["capabilities"]["add"]), allowed));
    Some(format!("{} must not include {} in securityContext.capabilities.add", found.names()?, quoted(&found.values())))
}

fn host_namespaces(pod: &Subject<'_>) -> Option<Violation> {
    let fields = ["hostNetwork", "hostPID", "hostIPC"].into_iter().filter(|field| pod.spec[field] == true);
    let found: Vec<String> = fields.map(|field| format!("{field}=true")).collect();
    (!found.is_empty()).then(|| ("host namespaces", found.join(", ")))
}

fn host_paths(pod: &Subject<'_>) -> Option<Violation> {
    let volumes = list(&pod.spec["volumes"]).iter().filter(|volume| !volume["hostPath"].is_null());
    let names: Vec<String> = volumes.map(|volume| text(&volume["name"]).to_owned()).collect();
    (!names.is_empty()).then(|| ("hostPath volumes", counted("volume", &names)))
}

fn host_ports(pod: &Subject<'_>) -> Option<Violation> {
    let found = pod.in_containers(&|container| {
        let ports = list(&container["ports"]).iter().filter_map(|port| port["hostPort"].as_i64());
        ports.filter(|port| *port != 0).map(|port| port.to_string()).collect()
    });
    let ports = found.values();
    Some(("hostPort", format!("{} {} {}", found.names_use()?, plural("hostPort", ports.len()), ports.join(", "))))
}

fn probe_hosts(pod: &Subject<'_>) -> Option<Violation> {
    const REASON: &str = "probe or lifecycle host";
    let found = pod.in_containers(&|container| {
        let probes = ["livenessProbe", "readinessProbe", "startupProbe"].map(|probe| &container[probe]);
        let hooks = ["postStart", "preStop"].map(|hook| &container["lifecycle"][hook]);
        let actions = probes.into_iter().chain(hooks).flat_map(|handler| [&handler["httpGet"], &handler["tcpSocket"]]);
        except(actions.map(|action| text(&action["host"])).collect(), "")
    });
    let users = found.names_use().filter(|_| pod.minor >= 34)?;
    Some((REASON, format!("{users} {}", counted(REASON, &found.values()))))
}

fn privileged(pod: &Subject<'_>) -> Option<Violation> {
    let names = pod.containers_where(&|context| context["privileged"] == true).names()?;
    Some(("privileged", format!("{names} must not set securityContext.privileged=true")))
}

pub(super) fn proc_mount(pod: &Subject<'_>) -> Option<Violation> {
    let found = pod.in_containers(&|container| {
        except(container["securityContext"]["procMount"].as_str().into_iter().collect(), "Default")
    });
    let (names, values) = (found.names()?, quoted(&found.values()));
    Some(("procMount", format!("{names} must not set securityContext.procMount to {values}")))
}

fn se_linux(pod: &Subject<'_>) -> Option<Violation> {
    let is_allowed = |kind: &str| {
        matches!(kind, "" | "container_t" | "container_init_t" | "container_kvm_t")
            || kind == "container_engine_t" && pod.minor >= 31
    };
    let option = |holder: &Value, name: &str| text(&holder["securityContext"]["seLinuxOptions"][name]).to_owned();
    let forbidden = |holder: &Value, name: &str| {
        Some(option(holder, name)).filter(|value| if name == "type" { !is_allowed(value) } else { !value.is_empty() })
    };
    let find =
        |names: &[&str]| pod.anywhere(&|holder| names.iter().filter_map(|name| forbidden(holder, name)).collect());
    let setters = find(&["type", "user", "role"]).names()?;
    let types = find(&["type"]).values();
    let mut details: Vec<String> = (!types.is_empty()).then(|| counted("type", &types)).into_iter().collect();
    let set = ["user", "role"].into_iter().filter(|name| !find(&[name]).values.is_empty());
    details.extend(set.map(|name| format!("{name} may not be set")));
    Some(("seLinuxOptions", format!("{setters} set forbidden securityContext.seLinuxOptions: {}", details.join("; "))))
}

pub(super) fn seccomp(pod: &Subject<'_>) -> Option<Violation> {
    let found = pod.with_forbidden_profile("seccompProfile");
    let (names, values) = (found.names()?, quoted(&found.values()));
    Some(("seccompProfile", format!("{names} must not set securityContext.seccompProfile.type to {values}")))
}

fn sysctls(pod: &Subject<'_>) -> Option<Violation> {
    let allowed: Vec<&str> = SYSCTLS.iter().filter(|(since, _)| pod.minor >= *since).map(|(_, names)| *names).collect();
    let names = list(&pod.spec["securityContext"]["sysctls"]).iter().map(|sysctl| text(&sysctl["name"]));
    let found = except(names.collect(), &allowed.join(" "));
    (!found.is_empty()).then(|| ("forbidden sysctls", found.join(", ")))
}

fn host_process(pod: &Subject<'_>) -> Option<Violation> {
    let names = pod.contexts_where(&|context| context["windowsOptions"]["hostProcess"] == true).names()?;
    Some(("hostProcess", format!("{names} must not set securityContext.windowsOptions.hostProcess=true")))
}

/// Finds image names that can refer to any file on the node. Upstream has no such names, and so no such check.
fn image_paths(pod: &Subject<'_>) -> Option<Violation> {
    // This must cover every name that `ImageTable::is_path` in `husk-images` accepts.
    let is_path = |name: &str| {
        let names_module = [".wasm", ".wat"].iter().any(|suffix| name.ends_with(suffix));
        name.starts_with(['.', '/']) || name.contains("..") || names_module
    };
    let volumes = list(&pod.spec["volumes"]).iter().map(|volume| &volume["image"]["reference"]);
    let names = pod.images().into_iter().chain(volumes).map(text);
    let paths: Vec<String> = names.filter(|name| is_path(name)).map(str::to_owned).collect();
    (!paths.is_empty()).then(|| ("image paths", counted("image", &paths)))
}
