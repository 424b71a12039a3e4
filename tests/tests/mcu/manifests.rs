//! Pods, in few words.

/// A pod with this spec, which is a YAML mapping without its braces.
pub(crate) fn pod(name: &str, spec: &str) -> String {
    format!("---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n")
}

/// A pod with these containers.
pub(crate) fn apps(name: &str, policy: &str, containers: &[String]) -> String {
    pod(name, &format!("restartPolicy: {policy}, containers: [{}]", containers.join(", ")))
}

/// A container that does what the words say (`tests/guests/mcu-actor`), with more fields.
pub(crate) fn actor(name: &str, words: &str, more: &str) -> String {
    format!("{{name: {name}, image: mcu-actor, args: [{}], {more}}}", words.replace(' ', ", "))
}

/// A pod whose container `app` does that.
pub(crate) fn single(name: &str, words: &str) -> String {
    apps(name, "Always", &[actor("app", words, "")])
}

/// A container that is a function of `traps.wat`.
pub(crate) fn trap(function: &str, more: &str) -> String {
    format!("{{name: {function}, image: traps, command: [{function}], {more}}}")
}
