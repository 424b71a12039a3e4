//! Shorthands for pod manifests.

/// Returns a pod with this spec, given as a YAML flow mapping without its braces.
pub(crate) fn pod(name: &str, spec: &str) -> String {
    format!("---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n")
}

/// Returns a pod with these containers.
pub(crate) fn pod_with_containers(name: &str, policy: &str, containers: &[String]) -> String {
    pod(name, &format!("restartPolicy: {policy}, containers: [{}]", containers.join(", ")))
}

/// Returns a container that runs these `tests/guests/mcu-actor` commands, with additional fields.
pub(crate) fn actor(name: &str, commands: &str, more: &str) -> String {
    format!("{{name: {name}, image: mcu-actor, args: [{}], {more}}}", commands.replace(' ', ", "))
}

/// Returns a pod whose only container, `app`, runs these actor commands.
pub(crate) fn single_actor_pod(name: &str, commands: &str) -> String {
    pod_with_containers(name, "Always", &[actor("app", commands, "")])
}

/// Returns a container that calls one function of `traps.wat`.
pub(crate) fn trap(function: &str, more: &str) -> String {
    format!("{{name: {function}, image: traps, command: [{function}], {more}}}")
}
