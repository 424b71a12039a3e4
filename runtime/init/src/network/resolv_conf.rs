//! The board's `/etc/resolv.conf`, through which the agent resolves names for pods and for image pulls.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use husk_util::{Durability, FileMode, Replacement};

pub(crate) const PATH: &str = "/etc/resolv.conf";

/// Name servers and search domains, from `board.yaml`, DHCP leases or router advertisements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResolvConf {
    /// Addresses, with a zone if they are link-local.
    nameservers: Vec<String>,
    searches: Vec<String>,
}

impl ResolvConf {
    /// Creates the settings without the invalid domains, with which a DHCP server could add lines to the file.
    pub(crate) fn new(nameservers: Vec<IpAddr>, mut searches: Vec<String>) -> Self {
        searches.retain(|domain| is_domain(domain));
        Self { nameservers: nameservers.iter().map(IpAddr::to_string).collect(), searches }
    }

    /// Appends a name server, unless it is listed.
    pub(crate) fn add_server(&mut self, server: String) {
        if !self.nameservers.contains(&server) {
            self.nameservers.push(server);
        }
    }

    /// Appends a search domain, unless it is listed or invalid.
    pub(crate) fn add_domain(&mut self, domain: &str) {
        let domain = domain.strip_suffix('.').unwrap_or(domain);
        if is_domain(domain) && !self.searches.iter().any(|listed| listed == domain) {
            self.searches.push(domain.to_owned());
        }
    }

    /// Returns the name servers.
    pub(crate) fn nameservers(&self) -> &[String] {
        &self.nameservers
    }

    /// Returns these settings, with each empty list replaced by that of `fallback`.
    pub(crate) fn or(&self, fallback: Option<&Self>) -> Self {
        let fallback = fallback.unwrap_or(self);
        Self {
            nameservers: if self.nameservers.is_empty() { fallback } else { self }.nameservers.clone(),
            searches: if self.searches.is_empty() { fallback } else { self }.searches.clone(),
        }
    }

    /// Returns the content of the file.
    pub(crate) fn text(&self) -> String {
        let mut text: String = self.nameservers.iter().map(|server| format!("nameserver {server}\n")).collect();
        let domains: Vec<_> = self.searches.iter().map(|domain| domain.trim_end_matches('.')).collect();
        if !domains.is_empty() {
            text.push_str(&format!("search {}\n", domains.join(" ")));
        }
        text
    }

    /// Replaces the file atomically, because the agent may read it at any time.
    pub(crate) fn write(&self, path: &Path) -> io::Result<()> {
        let replacement = Replacement::new(path, FileMode::DEFAULT, Durability::Volatile);
        replacement.via(path.with_extension("new")).write(self.text().as_bytes())
    }
}

/// Returns whether the text is a domain name, with or without a final dot.
pub(crate) fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let name = text.strip_suffix('.').unwrap_or(text);
    name.len() <= 253 && name.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(nameservers: &[&str], searches: &[&str]) -> ResolvConf {
        let nameservers = nameservers.iter().map(|server| server.parse().expect("an address")).collect();
        ResolvConf::new(nameservers, searches.iter().map(|&domain| domain.into()).collect())
    }

    #[test]
    fn configured_lists_replace_leased_ones() {
        let leased = settings(&["10.0.0.1"], &["lan"]);
        assert_eq!(settings(&[], &[]).or(Some(&leased)), leased);
        assert_eq!(settings(&["fd00::53"], &[]).or(Some(&leased)).text(), "nameserver fd00::53\nsearch lan\n");
        assert_eq!(settings(&[], &["a.test"]).or(Some(&leased)).text(), "nameserver 10.0.0.1\nsearch a.test\n");
        assert_eq!(settings(&["10.0.0.2"], &[]).or(None).text(), "nameserver 10.0.0.2\n");
    }

    #[test]
    fn invalid_domains_are_dropped() {
        let domains = ["", ".", "a..b", "lan\nnameserver 10.0.0.9", &"a".repeat(64), "plant.test."];
        assert_eq!(settings(&[], &domains).text(), "search plant.test\n");
    }

    #[test]
    fn learned_entries_are_valid_and_unique() {
        let mut learned = ResolvConf::default();
        ["lan.", "lan", "a\nnameserver 10.0.0.9"].into_iter().for_each(|domain| learned.add_domain(domain));
        ["fe80::1%eth0", "fe80::1%eth0"].into_iter().for_each(|server| learned.add_server(server.into()));
        assert_eq!(learned.text(), "nameserver fe80::1%eth0\nsearch lan\n");
    }

    #[test]
    fn lease_without_servers_clears_the_file() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("resolv.conf");
        settings(&["10.0.0.1"], &["lan"]).write(&path).expect("written");
        ResolvConf::default().write(&path).expect("written");
        assert_eq!(std::fs::read_to_string(&path).expect("a file"), "");
    }
}
