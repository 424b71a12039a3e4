//! The checks of the level `baseline`.

use husk_api::view::{SecurityContext, Sysctl};

use super::images::image_paths;
use super::rule::{Rule, Violation};
use super::subject::{Scope, Subject, counted, except, plural, quoted};

/// The rules, in the order of upstream's messages.
pub(super) const RULES: &[Rule] = &[
    Rule::new(app_armor),
    Rule::new(capabilities).replaced_in_restricted_since(22),
    Rule::new(host_namespaces),
    Rule::new(host_paths).replaced_in_restricted_since(0),
    Rule::new(host_ports),
    Rule::new(probe_hosts).since(34),
    Rule::new(privileged),
    Rule::new(proc_mount).replaced_in_restricted_since(35).waived_in_user_namespace(),
    Rule::new(se_linux),
    Rule::new(seccomp).replaced_in_restricted_since(19),
    Rule::new(sysctls),
    Rule::new(host_process),
    Rule::new(image_paths),
];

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

/// Forbids AppArmor profiles other than the default and local ones, in fields and in annotations.
fn app_armor(subject: &Subject<'_>) -> Option<Violation> {
    let is_allowed = |value: &str| matches!(value, "" | "runtime/default") || value.starts_with("localhost/");
    let annotations = subject.pod.meta().annotations().json().entries().iter().filter(|(key, value)| {
        key.starts_with("container.apparmor.security.beta.kubernetes.io/") && !is_allowed(value.view())
    });
    let annotations: Vec<String> = annotations.map(|(key, value)| format!("{key}={}", value.tree())).collect();

    let found = subject.find_profiles(|context| context.app_armor_profile().json());
    let mut setters = Vec::from_iter(found.names());
    if !annotations.is_empty() {
        setters.push(plural("annotation", annotations.len()));
    }

    let values = [found.values(), annotations].concat();
    let reason = match values.len() {
        0 => return None,
        1 => "forbidden AppArmor profile",
        _ => "forbidden AppArmor profiles",
    };
    Some((reason, format!("{} must not set AppArmor profile type to {}", setters.join(" and "), quoted(&values))))
}

/// Forbids adding capabilities other than the default ones.
fn capabilities(pod: &Subject<'_>) -> Option<Violation> {
    Some(("non-default capabilities", added_capabilities(pod, CAPABILITIES)?))
}

/// Describes the containers that add capabilities other than the space-separated `allowed` ones.
pub(super) fn added_capabilities(pod: &Subject<'_>, allowed: &str) -> Option<String> {
    let found = pod.find_in_contexts(Scope::Containers, &|context| except(context.capabilities().add(), allowed));
    Some(format!("{} must not include {} in securityContext.capabilities.add", found.names()?, quoted(&found.values())))
}

/// Forbids sharing the node's network, PID and IPC namespaces.
fn host_namespaces(pod: &Subject<'_>) -> Option<Violation> {
    let spec = pod.spec();
    let fields = [("hostNetwork", spec.host_network()), ("hostPID", spec.host_pid()), ("hostIPC", spec.host_ipc())];
    let shared = fields.into_iter().filter(|(_, value)| *value == Some(true));
    let found: Vec<String> = shared.map(|(field, _)| format!("{field}=true")).collect();
    (!found.is_empty()).then(|| ("host namespaces", found.join(", ")))
}

/// Forbids `hostPath` volumes.
fn host_paths(pod: &Subject<'_>) -> Option<Violation> {
    let volumes = pod.spec().volumes().filter(|volume| volume.host_path().is_set());
    let names: Vec<String> = volumes.map(|volume| volume.name().to_owned()).collect();
    (!names.is_empty()).then(|| ("hostPath volumes", counted("volume", &names)))
}

/// Forbids host ports.
fn host_ports(pod: &Subject<'_>) -> Option<Violation> {
    let found = pod.find_in_containers(&|container| {
        let ports = container.ports().filter_map(|port| port.host_port());
        ports.filter(|port| *port != 0).map(|port| port.to_string()).collect()
    });
    let ports = found.values();
    Some(("hostPort", format!("{} {} {}", found.names_use()?, plural("hostPort", ports.len()), ports.join(", "))))
}

/// Forbids probes and hooks that name a host, to which the node would connect.
fn probe_hosts(pod: &Subject<'_>) -> Option<Violation> {
    const REASON: &str = "probe or lifecycle host";

    let found = pod.find_in_containers(&|container| {
        let probes = [container.liveness_probe(), container.readiness_probe(), container.startup_probe()];
        let hooks = [container.lifecycle().post_start(), container.lifecycle().pre_stop()];
        let probes = probes.map(|probe| [probe.http_get().host(), probe.tcp_socket().host()]);
        let hooks = hooks.map(|hook| [hook.http_get().host(), hook.tcp_socket().host()]);
        probes.into_iter().chain(hooks).flatten().filter(|host| !host.is_empty()).map(str::to_owned).collect()
    });
    Some((REASON, format!("{} {}", found.names_use()?, counted(REASON, &found.values()))))
}

/// Forbids privileged containers.
fn privileged(pod: &Subject<'_>) -> Option<Violation> {
    let names = pod.names_where(Scope::Containers, &|context| context.privileged() == Some(true))?;
    Some(("privileged", format!("{names} must not set securityContext.privileged=true")))
}

/// Forbids an unmasked `/proc`.
pub(super) fn proc_mount(pod: &Subject<'_>) -> Option<Violation> {
    let found = pod.find_in_contexts(Scope::Containers, &|context| except(context.proc_mount_opt(), "Default"));
    let values = quoted(&found.values());
    Some(("procMount", format!("{} must not set securityContext.procMount to {values}", found.names()?)))
}

/// Forbids SELinux users and roles, and types other than those of containers.
fn se_linux(pod: &Subject<'_>) -> Option<Violation> {
    let is_allowed_type = |kind: &str| match kind {
        "" | "container_t" | "container_init_t" | "container_kvm_t" => true,
        "container_engine_t" => pod.minor >= 31,
        _ => false,
    };
    let sets_user = |context: SecurityContext<'_>| !context.se_linux_options().user().is_empty();
    let sets_role = |context: SecurityContext<'_>| !context.se_linux_options().role().is_empty();
    let setters = pod.names_where(Scope::PodAndContainers, &|context| {
        !is_allowed_type(context.se_linux_options().type_()) || sets_user(context) || sets_role(context)
    })?;

    let types = pod.find_in_contexts(Scope::PodAndContainers, &|context| match context.se_linux_options().type_() {
        kind if is_allowed_type(kind) => Vec::new(),
        kind => vec![kind.to_owned()],
    });
    let details = [
        types.names().map(|_| counted("type", &types.values())),
        pod.names_where(Scope::PodAndContainers, &sets_user).map(|_| "user may not be set".into()),
        pod.names_where(Scope::PodAndContainers, &sets_role).map(|_| "role may not be set".into()),
    ];
    let details = Vec::from_iter(details.into_iter().flatten()).join("; ");
    Some(("seLinuxOptions", format!("{setters} set forbidden securityContext.seLinuxOptions: {details}")))
}

/// Forbids disabling seccomp.
pub(super) fn seccomp(pod: &Subject<'_>) -> Option<Violation> {
    let found = pod.find_profiles(|context| context.seccomp_profile().json());
    let values = quoted(&found.values());
    Some(("seccompProfile", format!("{} must not set securityContext.seccompProfile.type to {values}", found.names()?)))
}

/// Forbids sysctls other than the safe ones.
fn sysctls(pod: &Subject<'_>) -> Option<Violation> {
    let allowed: Vec<&str> = SYSCTLS.iter().filter(|(since, _)| pod.minor >= *since).map(|(_, names)| *names).collect();
    let found = except(pod.spec().security_context().sysctls().map(Sysctl::name), &allowed.join(" "));
    (!found.is_empty()).then(|| ("forbidden sysctls", found.join(", ")))
}

/// Forbids the host processes of Windows.
fn host_process(pod: &Subject<'_>) -> Option<Violation> {
    let names =
        pod.names_where(Scope::PodAndContainers, &|context| context.windows_options().host_process() == Some(true))?;
    Some(("hostProcess", format!("{names} must not set securityContext.windowsOptions.hostProcess=true")))
}
