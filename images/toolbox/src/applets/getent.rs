//! `getent`, with the output of glibc's.

use std::net::IpAddr;

use super::accounts::Accounts;
use super::net::Query;
use super::{Context, Failure, Status};
use crate::cmdline;

/// Exit status if a key is not found.
const NOT_FOUND: i32 = 2;

/// `getent hosts|ahosts|ahostsv4|ahostsv6|passwd|group [KEY…]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "", &[])?;
    let (database, keys) = options.operands.split_first().ok_or("usage: getent DATABASE [KEY…]")?;
    let accounts = match *database {
        "passwd" => Some(Accounts::users()),
        "group" => Some(Accounts::groups()),
        "hosts" | "ahosts" | "ahostsv4" | "ahostsv6" => None,
        _ => return Err(format!("unknown database {database}; use hosts, ahosts, passwd or group").into()),
    };

    if keys.is_empty() {
        let all = accounts.map_or_else(|| hosts_file(context, None), |all| all.entries().map(String::from).collect());
        all.iter().try_for_each(|line| context.print(line))?;
        return Ok(0);
    }

    let mut status = 0;
    for key in keys {
        let lines = match &accounts {
            Some(accounts) => accounts.entry(key).map(String::from).into_iter().collect(),
            None => host(context, database, key)?,
        };
        if lines.is_empty() {
            status = NOT_FOUND;
        }
        lines.iter().try_for_each(|line| context.print(line))?;
    }
    Ok(status)
}

/// Returns the lines for a host name or an address.
fn host(context: &Context<'_>, database: &str, key: &str) -> Result<Vec<String>, Failure> {
    // WASI has no reverse lookup.
    if let (Ok(address), "hosts") = (key.parse(), database) {
        return Ok(hosts_file(context, Some(address)));
    }

    let mut addresses = Query::default().attempt(context, key)?.unwrap_or_default();
    addresses.retain(|address| !database.ends_with(if address.is_ipv4() { "v6" } else { "v4" }));
    if database == "hosts" {
        // Scripts expect one address family.
        let is_ipv4 = addresses.iter().any(IpAddr::is_ipv4);
        addresses.retain(|address| address.is_ipv4() == is_ipv4);
        return Ok(addresses.iter().map(|address| format!("{address:15} {key}")).collect());
    }

    let mut name = Some(key);
    let all = addresses.iter().flat_map(|address| ["STREAM", "DGRAM", "RAW"].map(|kind| (address, kind)));
    Ok(all.map(|(address, kind)| format!("{address:15} {kind:6} {}", name.take().unwrap_or_default())).collect())
}

/// Returns the entries of `/etc/hosts`, or only those for one address.
fn hosts_file(context: &Context<'_>, wanted: Option<IpAddr>) -> Vec<String> {
    let entry = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address: IpAddr = words.next()?.parse().ok()?;
        let names = words.collect::<Vec<_>>().join(" ");
        wanted.is_none_or(|wanted| wanted == address).then(|| format!("{address:15} {names}"))
    };
    context.read_text("/etc/hosts").unwrap_or_default().lines().filter_map(entry).collect()
}
