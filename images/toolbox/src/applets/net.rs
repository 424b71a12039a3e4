//! `nslookup`.

use std::io::Write;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use guest_support::net;

use super::{Context, Failure, Status};
use crate::shell::watch::{self, Stop, Watch};

/// The addresses of a name.
type Lookup = Result<Vec<IpAddr>, net::Error>;

/// The options of a lookup.
#[derive(Default)]
pub(super) struct Query {
    wants_ipv6: Option<bool>,
    /// Maximum duration of one attempt.
    timeout: Option<Duration>,
    /// Number of further attempts after the resolver has not responded.
    retries: u32,
    skips_search_path: bool,
    prints_duration: bool,
}

impl Query {
    /// Applies an option of `nslookup`.
    pub(super) fn apply(&mut self, option: &str) -> Result<(), String> {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let invalid = || format!("{option}: invalid number");
        match name {
            "-type" | "-ty" | "-querytype" | "-query" | "-q" => {
                self.wants_ipv6 = match value.to_ascii_uppercase().as_str() {
                    "ANY" => None,
                    "A" => Some(false),
                    "AAAA" => Some(true),
                    _ => return Err(format!("type {value}: WASI resolves only addresses; use A or AAAA")),
                }
            }
            "-timeout" | "-t" => {
                self.timeout = Some(watch::seconds(value).ok_or_else(invalid)?).filter(|timeout| !timeout.is_zero());
            }
            "-retry" => self.retries = value.parse::<u32>().map_err(|_| invalid())?.saturating_sub(1),
            "-search" | "-nosearch" => self.skips_search_path = name == "-nosearch",
            "-debug" | "-nodebug" => self.prints_duration = name == "-debug",
            "-port" if value == "53" => {}
            "-port" => return Err(format!("{option}: lookups use the pod's resolver; set dnsConfig")),
            _ => return Err(format!("unrecognized option: {option}")),
        }
        Ok(())
    }

    /// Looks up a name, with the retries. The outer error is a signal.
    pub(super) fn attempt(&self, context: &Context<'_>, name: &str) -> Result<Lookup, Failure> {
        let is_relative = !name.ends_with('.') && name.parse::<IpAddr>().is_err();
        let full_name = format!("{name}{}", if self.skips_search_path && is_relative { "." } else { "" });
        let mut retries = 0..self.retries;
        loop {
            let mut watch = Watch::new(context.shell);
            watch.total = self.timeout;
            let error = match net::resolve(&full_name, &mut || watch.check().is_ok()) {
                Ok(addresses) => return Ok(Ok(addresses)),
                Err(error) => error,
            };
            let error = match watch.check() {
                Err(Stop::Signal(status)) => return Err(Failure::Interrupted(status)),
                Err(Stop::Timeout) => net::Error::Resolver("the resolver timed out"),
                Ok(_) => error,
            };
            if matches!(error, net::Error::NameNotFound) || retries.next().is_none() {
                return Ok(Err(error));
            }
        }
    }
}

/// `nslookup [-type=A|AAAA] [-timeout=SECONDS] [-retry=ATTEMPTS] [-nosearch] [-debug] NAME`. Prints the addresses that
/// the node's resolver returns, in the format of busybox 1.28.
pub(super) fn nslookup(context: &mut Context<'_>) -> Status {
    let (options, operands): (Vec<_>, Vec<_>) = context.operands().iter().partition(|arg| arg.starts_with('-'));
    let mut query = Query::default();
    options.iter().try_for_each(|option| query.apply(option))?;
    let name = operands.first().ok_or("usage: nslookup [-type=A|AAAA] NAME")?;
    if let Some(server) = operands.get(1) {
        context
            .print_error(format_args!("ignoring the server {server}: lookups use the pod's resolver; set dnsConfig"));
    }
    let started = Instant::now();
    let mut addresses = query.attempt(context, name)?.map_err(|cause| format!("can't resolve '{name}': {cause}"))?;
    if query.prints_duration {
        context.print(&format!("Query #0 completed in {}ms:", started.elapsed().as_millis()))?;
    }
    addresses.retain(|address| query.wants_ipv6.is_none_or(|wants_ipv6| address.is_ipv6() == wants_ipv6));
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
