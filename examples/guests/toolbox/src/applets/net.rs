//! `nslookup`.

use std::io::Write;

use guest_support::net;

use super::{Context, Failure, Status};
use crate::watch::{Stop, Watch};

/// `nslookup [-type=A|AAAA] NAME`. Prints the addresses that the node's resolver returns, in the format of busybox 1.28.
pub(super) fn nslookup(context: &mut Context<'_>) -> Status {
    let mut operands = context.operands().iter().filter(|arg| !arg.starts_with('-'));
    let Some(name) = operands.next() else {
        return Err(Failure::from("usage: nslookup [-type=A|AAAA] NAME".to_owned()));
    };
    if let Some(server) = operands.next() {
        context
            .print_error(format_args!("ignoring the server {server}: lookups use the pod's resolver; set dnsConfig"));
    }
    let is_type = |arg: &str| ["-type=", "-query=", "-q="].iter().any(|option| arg.starts_with(option));
    if let Some(option) = context.operands().iter().find(|arg| arg.starts_with('-') && !is_type(arg)) {
        return Err(format!("unrecognized option: {option}").into());
    }
    let mut options = context.operands().iter().filter_map(|arg| arg.split_once('='));
    let kind = options.rfind(|(option, _)| matches!(*option, "-type" | "-query" | "-q"));
    let wants_ipv6 = match kind.map(|(_, kind)| kind) {
        None | Some("any" | "ANY") => None,
        Some("a" | "A") => Some(false),
        Some("aaaa" | "AAAA") => Some(true),
        Some(kind) => return Err(Failure::from(format!("type {kind}: WASI resolves only addresses; use A or AAAA"))),
    };
    let watch = Watch::new(context.shell);
    let mut addresses = net::resolve(name, &mut || watch.check().is_ok()).map_err(|error| match watch.check() {
        Err(Stop::Signal(status)) => Failure::Interrupted(status),
        _ => Failure::from(format!("can't resolve '{name}': {error}")),
    })?;
    addresses.retain(|address| wants_ipv6.is_none_or(|wants_ipv6| address.is_ipv6() == wants_ipv6));
    if addresses.is_empty() {
        return Err(Failure::from(format!("can't resolve '{name}': No address of this type")));
    }
    addresses.sort();
    writeln!(context.output, "Name:      {name}")?;
    for (index, address) in addresses.iter().enumerate() {
        writeln!(context.output, "Address {}: {address}", index + 1)?;
    }
    Ok(0)
}
