//! Warnings about container ports that collide within a pod.

use super::{Field, MAX_COMPARED, Quoted, Warnings};

pub(super) fn check(containers: &[Field<'_>], warnings: &mut Warnings) {
    let mut ports = Vec::new();
    for container in containers {
        ports.append(&mut container.list("ports"));
        ports.truncate(MAX_COMPARED);
    }

    for (index, port) in ports.iter().enumerate() {
        let earlier = &ports[..index];
        unused_host_ip(port, warnings);

        for other in earlier {
            if let Some(adjective) = collision(port, other) {
                warnings.add(port, format_args!("{adjective} port definition with {}", other.path()));
            }
        }

        let name = port.text("name");
        if let Some(path) = earlier.iter().find(|other| !name.is_empty() && other.text("name") == name).map(Field::path)
        {
            let effect = "services and probes that select ports by name will use";
            warnings.add(port, format_args!("duplicate port name {} with {path}, {effect} {path}", Quoted(name)));
        }
    }
}

fn unused_host_ip(port: &Field<'_>, warnings: &mut Warnings) {
    let address = port.text("hostIP");
    if address.is_empty() || port.number("hostPort") != 0 {
        return;
    }

    warnings.add(
        port,
        format_args!(
            "hostIP set without hostPort: {{Name:{} HostPort:0 ContainerPort:{} Protocol:{} HostIP:{address}}}",
            port.text("name"),
            port.number("containerPort"),
            protocol(port),
        ),
    );
}

/// Returns the adjective for the way in which two ports collide, if they do.
fn collision(one: &Field<'_>, other: &Field<'_>) -> Option<&'static str> {
    if one.number("containerPort") != other.number("containerPort") || protocol(one) != protocol(other) {
        return None;
    }

    let addresses = [one.text("hostIP"), other.text("hostIP")];
    match (one.number("hostPort"), other.number("hostPort")) {
        (first, second) if first == second && addresses[0] == addresses[1] => Some("duplicate"),
        (0, _) | (_, 0) => Some("overlapping"),
        (first, second) if first == second && addresses.contains(&"") => Some("dangerously ambiguous"),
        _ => None,
    }
}

fn protocol<'a>(port: &Field<'a>) -> &'a str {
    match port.text("protocol") {
        "" => "TCP",
        protocol => protocol,
    }
}
