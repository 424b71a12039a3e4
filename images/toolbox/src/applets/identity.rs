//! `hostname`, `uname`.

use std::io::Write;

use super::{Context, Status};
use crate::cmdline;

/// `hostname [-s | -f | -d | -i]`. The domain and the addresses come from `/etc/hosts`.
pub(super) fn hostname(context: &mut Context<'_>) -> Status {
    let long = [("short", 's'), ("fqdn", 'f'), ("domain", 'd'), ("ip-address", 'i')];
    let options = cmdline::parse(context.operands(), "sfdi", &long)?;
    if !options.operands.is_empty() {
        return Err("a container cannot change its host name; set spec.hostname".into());
    }
    let (name, hosts) = (host_name(context), context.read_text("/etc/hosts").unwrap_or_default());
    let entries =
        hosts.lines().map(|line| line.split('#').next().unwrap_or(line).split_whitespace().collect::<Vec<_>>());
    let entries: Vec<_> = entries.filter(|words| words.iter().skip(1).any(|word| *word == name)).collect();
    let full_name = entries.first().map_or(&*name, |words| words[1]);
    context.print(&match options.last_of("sfdi") {
        Some('s') => name.split('.').next().unwrap_or(&name).to_owned(),
        Some('f') => full_name.to_owned(),
        Some('d') => full_name.split_once('.').map_or("", |(_, domain)| domain).to_owned(),
        Some(_) if entries.is_empty() => return Err(format!("{name}: /etc/hosts has no address for this name").into()),
        Some(_) => entries.iter().map(|words| words[0]).collect::<Vec<_>>().join(" "),
        None => name.clone(),
    })?;
    Ok(0)
}

/// `arch`.
pub(super) fn arch(context: &mut Context<'_>) -> Status {
    cmdline::parse(context.operands(), "", &[])?.at_most(0)?;
    context.print("wasm32")?;
    Ok(0)
}

/// `nproc`. A Wasm instance has one thread.
pub(super) fn nproc(context: &mut Context<'_>) -> Status {
    cmdline::parse(context.operands(), "", &[])?.at_most(0)?;
    context.print("1")?;
    Ok(0)
}

/// `uname [-asnrvmpio]`.
pub(super) fn uname(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "asnrvmpio", &[])?.at_most(0)?;
    let host = host_name(context);
    let fields = [
        ("s", "WASI"),
        ("n", &host),
        ("r", env!("CARGO_PKG_VERSION")),
        ("v", "Husk"),
        ("m", "wasm32"),
        ("p", "unknown"),
        ("i", "unknown"),
        ("o", "Husk"),
    ];
    let has_choice = fields.iter().any(|(flag, _)| options.has(flag)) || options.has("a");
    let shown: Vec<&str> =
        fields
            .iter()
            .filter(|(flag, value)| {
                if options.has("a") { *value != "unknown" } else { options.has(flag) || (!has_choice && *flag == "s") }
            })
            .map(|(_, value)| *value)
            .collect();
    writeln!(context.output, "{}", shown.join(" "))?;
    Ok(0)
}

fn host_name(context: &Context<'_>) -> String {
    if let Some(name) = context.shell.vars.value("HOSTNAME") {
        return name.to_owned();
    }
    let file = std::fs::read_to_string("/etc/hostname").unwrap_or_default();
    if file.trim().is_empty() { "localhost".to_owned() } else { file.trim().to_owned() }
}
