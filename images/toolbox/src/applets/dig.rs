//! `dig`, for the addresses that the pod's resolver returns. WASI reports no TTL, so each is printed as 0.

use std::net::IpAddr;

use guest_support::net;

use super::net::Query;
use super::{Context, Status};

/// Exit status if the resolver does not respond.
const NO_REPLY: i32 = 9;

/// The record types that WASI cannot query.
const OTHER_TYPES: &str = "AXFR CAA CNAME DNSKEY DS HTTPS MX NAPTR NS PTR SOA SRV SVCB TXT";

#[derive(Default)]
struct Request<'a> {
    query: Query,
    names: Vec<&'a str>,
    wants_ipv6: bool,
    is_short: bool,
    hides_header: bool,
    hides_answer: bool,
}

/// `dig [-t A|AAAA] NAME… [A|AAAA] [+short] [+search] [+noall] [+answer] [+time=SECONDS] [+tries=ATTEMPTS]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let request = Request::parse(context.operands())?;
    let kind = if request.wants_ipv6 { "AAAA" } else { "A" };

    for name in &request.names {
        let (status, mut addresses) = match request.query.attempt(context, name)? {
            Ok(addresses) => ("NOERROR", addresses),
            Err(net::Error::NameNotFound) => ("NXDOMAIN", Vec::new()),
            Err(error) => {
                context.print(&format!(";; {error}; no servers could be reached"))?;
                return Ok(NO_REPLY);
            }
        };
        addresses.retain(|address| address.is_ipv6() == request.wants_ipv6);
        request.print(context, &format!("{}.", name.trim_end_matches('.')), kind, status, &addresses)?;
    }
    Ok(0)
}

impl<'a> Request<'a> {
    fn parse(args: &'a [String]) -> Result<Self, String> {
        let mut request = Self::default();
        request.query.apply("-nosearch")?;

        for arg in args {
            let upper = arg.to_ascii_uppercase();
            match (arg.split_at_checked(1), upper.as_str()) {
                (Some(("+", option)), _) => request.apply(option)?,
                (Some(("@", _)), _) => return Err(format!("{arg}: lookups use the pod's resolver; set dnsConfig")),
                // A type is recognized without `-t`, and the node selects the transport.
                (Some(("-", "t" | "4" | "6")), _) | (_, "IN") => {}
                (Some(("-", _)), _) => return Err(format!("unrecognized option: {arg}")),
                (_, "A" | "AAAA") => request.wants_ipv6 = upper == "AAAA",
                _ if OTHER_TYPES.split(' ').any(|other| other == upper) => {
                    return Err(format!("type {arg}: WASI resolves only addresses; use A or AAAA"));
                }
                _ => request.names.push(arg),
            }
        }
        if request.names.is_empty() {
            Err("usage: dig NAME [A|AAAA] [+short] [+search]".to_owned())
        } else {
            Ok(request)
        }
    }

    fn apply(&mut self, option: &str) -> Result<(), String> {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        match name {
            "short" | "noshort" => self.is_short = name == "short",
            "all" | "noall" => (self.hides_header, self.hides_answer) = (name == "noall", name == "noall"),
            "answer" | "noanswer" => self.hides_answer = name == "noanswer",
            "comments" | "nocomments" => self.hides_header = name == "nocomments",
            "search" | "nosearch" => self.query.apply(&format!("-{name}"))?,
            "time" | "timeout" => self.query.apply(&format!("-timeout={value}"))?,
            "tries" => self.query.apply(&format!("-retry={value}"))?,
            // The node selects the transport, and these sections are never printed.
            "tcp" | "notcp" | "nocmd" | "nostats" => {}
            _ => return Err(format!("unrecognized option: +{option}")),
        }
        Ok(())
    }

    fn print(
        &self,
        context: &Context<'_>,
        name: &str,
        kind: &str,
        status: &str,
        all: &[IpAddr],
    ) -> std::io::Result<()> {
        if self.is_short {
            return all.iter().try_for_each(|address| context.print(&address.to_string()));
        }

        let answers = if self.hides_answer { &[] } else { all };
        if !self.hides_header {
            context.print(&format!(
                ";; ->>HEADER<<- opcode: QUERY, status: {status}\n;; QUERY: 1, ANSWER: {}",
                all.len()
            ))?;
            context.print(&format!("\n;; QUESTION SECTION:\n;{name}\t\tIN\t{kind}\n"))?;
            if !answers.is_empty() {
                context.print(";; ANSWER SECTION:")?;
            }
        }
        answers.iter().try_for_each(|address| context.print(&format!("{name}\t0\tIN\t{kind}\t{address}")))
    }
}
