//! `id` and `whoami`. WASI has no users, so the node provides the IDs in `/proc/self/status` unless they are root's.

use std::fs;
use std::io::Write;

use super::accounts::Accounts;
use super::{Context, Status};
use crate::cmdline;

/// A user or group ID, with its name if it has one.
struct Id {
    number: u32,
    name: Option<String>,
}

impl Id {
    /// Returns the IDs in a line of `/proc/self/status`, with their names.
    fn read(field: &str, names: &Accounts) -> Vec<Self> {
        ids(field).into_iter().map(|number| Self { number, name: names.name(number).map(String::from) }).collect()
    }

    fn user() -> Vec<Self> {
        Self::read("Uid:", &Accounts::users()).into_iter().take(1).collect()
    }
}

/// Returns the IDs in a line of `/proc/self/status`, such as `Uid:`.
pub(super) fn ids(field: &str) -> Vec<u32> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let numbers = status.lines().find_map(|line| line.strip_prefix(field)).unwrap_or("0");
    numbers.split_whitespace().flat_map(str::parse).collect()
}

/// `id [-u|-g|-G] [-n] [-r]`.
pub(super) fn id(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "ugGnr", &[])?;
    if let Some(name) = options.operands.first() {
        return Err(format!("{name}: only the container's own user is known; omit the name").into());
    }
    let group = Id::read("Gid:", &Accounts::groups()).into_iter().take(1).collect();
    let all =
        [("u", "uid", Id::user()), ("g", "gid", group), ("G", "groups", Id::read("Groups:", &Accounts::groups()))];
    let chosen: Vec<_> = all.iter().filter(|(flag, ..)| options.has(flag)).collect();
    let mut status = 0;
    let words: Vec<String> = match chosen[..] {
        [] if !options.has("n") && !options.has("r") => {
            all.iter().map(|(_, label, ids)| describe(label, ids)).collect()
        }
        [(_, _, ids)] => {
            let word = |id: &Id| match &id.name {
                Some(name) if options.has("n") => name.clone(),
                None if options.has("n") => {
                    context.print_error(format_args!("unknown ID {}", id.number));
                    status = 1;
                    id.number.to_string()
                }
                _ => id.number.to_string(),
            };
            ids.iter().map(word).collect()
        }
        _ => return Err("specify exactly one of -u, -g and -G".to_owned().into()),
    };
    writeln!(context.output, "{}", words.join(" "))?;
    Ok(status)
}

fn describe(label: &str, ids: &[Id]) -> String {
    let describe = |id: &Id| id.name.as_ref().map_or(id.number.to_string(), |name| format!("{}({name})", id.number));
    format!("{label}={}", ids.iter().map(describe).collect::<Vec<_>>().join(","))
}

/// `whoami`.
pub(super) fn whoami(context: &mut Context<'_>) -> Status {
    cmdline::parse(context.operands(), "", &[])?.at_most(0)?;
    for Id { number, name } in Id::user() {
        writeln!(context.output, "{}", name.ok_or_else(|| format!("unknown uid {number}"))?)?;
    }
    Ok(0)
}
