//! The files that the node provides to every container: `/etc/hosts`, `/etc/hostname`, `/etc/resolv.conf` and the
//! namespace file (META-01).

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use husk_api::Hostname;
use husk_engine::Mount;
use k8s_openapi::api::core::v1::{HostAlias, Pod, PodSpec};

use super::CLUSTER_DOMAIN;
use super::pod_info::is_host_network;

/// The kernel's maximum host name length.
const MAX_HOSTNAME: usize = 64;

/// Path of the hosts file in a container.
pub(super) const HOSTS_PATH: &str = "/etc/hosts";

/// The name of each file in the pod's directory, and its path in the containers.
const FILES: [(&str, &str); 4] = [
    ("resolv.conf", "/etc/resolv.conf"),
    ("hosts", HOSTS_PATH),
    ("hostname", "/etc/hostname"),
    ("namespace", "/var/run/secrets/kubernetes.io/serviceaccount/namespace"),
];

/// The header of upstream's hosts file.
const HOSTS: &str = "# Kubernetes-managed hosts file.
127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::0\tip6-localnet
fe00::0\tip6-mcastprefix
fe00::1\tip6-allnodes
fe00::2\tip6-allrouters
";

/// The files of one pod.
#[derive(Debug)]
pub(crate) struct NodeFiles {
    dir: PathBuf,
    names: Vec<&'static str>,
}

/// Returns the output of `hostname` in the pod, and the pod's host name and domain.
pub(crate) fn identity(pod: &Pod) -> Result<(String, Hostname), String> {
    let hostname = husk_api::pod_hostname(pod, CLUSTER_DOMAIN).map_err(|error| error.to_string())?;
    let full = full_name(&hostname).filter(|_| spec_flag(pod, |spec| spec.set_hostname_as_fqdn) == Some(true));
    match full {
        Some(full) if full.len() > MAX_HOSTNAME => Err(format!(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN {full} is too long ({MAX_HOSTNAME} \
             characters is the max, {} characters requested)",
            full.len()
        )),
        Some(full) => Ok((full, hostname)),
        None => Ok((hostname.name.clone(), hostname)),
    }
}

/// Parses a hosts file into names, in lower case, and their addresses.
pub(super) fn host_entries(text: &str) -> Vec<(String, IpAddr)> {
    let lines = text.lines().filter_map(|line| {
        let mut fields = line.split('#').next()?.split_whitespace();
        let ip: IpAddr = fields.next()?.parse().ok()?;
        Some(fields.map(move |name| (name.trim_end_matches('.').to_ascii_lowercase(), ip.to_canonical())))
    });
    lines.flatten().collect()
}

impl NodeFiles {
    /// Writes the files into a directory of the pod. The namespace file is for pods that get no token.
    pub(crate) fn write(
        dir: PathBuf,
        pod: &Pod,
        ip: Ipv4Addr,
        resolv_conf: &str,
        has_namespace_file: bool,
    ) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        let mut names = Vec::new();
        // Lookups do not read this file, so a pod from before a change of name servers can be restored on a full disk.
        if write_if_changed(&dir.join("resolv.conf"), resolv_conf).is_ok() {
            names.push("resolv.conf");
        }
        // An invalid host name is reported when the pod's containers start.
        if let Ok((nodename, _)) = identity(pod) {
            write_if_changed(&dir.join("hosts"), &hosts(pod, ip))?;
            write_if_changed(&dir.join("hostname"), &format!("{nodename}\n"))?;
            names.extend(["hosts", "hostname"]);
        }
        // This file is also requested when the token could not be written, as on a full disk.
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        if has_namespace_file && write_if_changed(&dir.join("namespace"), namespace).is_ok() {
            names.push("namespace");
        }
        Ok(Self { dir, names })
    }

    /// Returns mounts for the files that no volume provides. As in Kubernetes, those in `/etc` are writable unless the
    /// root is read-only.
    pub(crate) fn mounts(&self, volumes: &[Mount], has_read_only_root: bool) -> Vec<Mount> {
        let is_provided = |guest: &str| {
            volumes.iter().any(|volume| match Path::new(guest).strip_prefix(&volume.guest) {
                Ok(rest) if guest.starts_with("/etc/") && rest != Path::new("") => volume.host.join(rest).exists(),
                rest => rest.is_ok(),
            })
        };
        let files = FILES.iter().filter(|(name, guest)| self.names.contains(name) && !is_provided(guest));
        let is_read_only = |guest: &str| has_read_only_root || !guest.starts_with("/etc/");
        files.map(|(name, guest)| Mount::new(self.dir.join(name), *guest, is_read_only(guest))).collect()
    }
}

/// Writes a file unless it already has this content, so that a pod can be restored even on a full disk.
fn write_if_changed(path: &Path, text: &str) -> io::Result<()> {
    // A container can make the file arbitrarily large.
    let has_length = fs::metadata(path).is_ok_and(|there| there.len() == text.len() as u64);
    let is_there = has_length && fs::read(path).is_ok_and(|there| there == text.as_bytes());
    if is_there {
        return Ok(());
    }

    // A container can also make it read-only. If the mode cannot be set, the write reports any error that matters.
    let _ = fs::set_permissions(path, fs::Permissions::from_mode(0o644));
    fs::write(path, text)
}

/// Returns the content of `/etc/hosts`, byte for byte as upstream writes it.
pub(super) fn hosts(pod: &Pod, ip: Ipv4Addr) -> String {
    let hostname = husk_api::pod_hostname(pod, CLUSTER_DOMAIN).unwrap_or_default();
    let mut text = match (is_host_network(pod), full_name(&hostname)) {
        (true, _) => {
            let of_node = fs::read_to_string("/etc/hosts").unwrap_or_else(|_| "127.0.0.1\tlocalhost\n".into());
            format!("# Kubernetes-managed hosts file (host network).\n{of_node}")
        }
        (false, Some(full)) => format!("{HOSTS}{ip}\t{full}\t{}\n", hostname.name),
        (false, None) => format!("{HOSTS}{ip}\t{}\n", hostname.name),
    };
    let mut aliases = aliases(pod).peekable();
    if aliases.peek().is_some() {
        text.push_str("\n# Entries added by HostAliases.\n");
    }
    for HostAlias { ip, hostnames } in aliases {
        let _ = writeln!(text, "{ip}\t{}", hostnames.clone().unwrap_or_default().join("\t"));
    }
    text
}

fn full_name(hostname: &Hostname) -> Option<String> {
    (!hostname.domain.is_empty()).then(|| format!("{}.{}", hostname.name, hostname.domain))
}

fn aliases(pod: &Pod) -> impl Iterator<Item = &HostAlias> {
    pod.spec.iter().flat_map(|spec| spec.host_aliases.iter().flatten())
}

fn spec_flag(pod: &Pod, field: impl Fn(&PodSpec) -> Option<bool>) -> Option<bool> {
    pod.spec.as_ref().and_then(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of bytes that this thread has read.
    fn bytes_read() -> u64 {
        let counters = fs::read_to_string("/proc/thread-self/io").expect("I/O counters");
        counters.lines().find_map(|line| line.strip_prefix("rchar: ")?.parse().ok()).expect("a counter")
    }

    #[test]
    fn read_only_file_is_restored() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::set_permissions(file.path(), fs::Permissions::from_mode(0o444)).expect("changed");
        write_if_changed(file.path(), HOSTS).expect("written");
        assert_eq!(fs::read_to_string(file.path()).expect("readable"), HOSTS);
        assert_eq!(fs::metadata(file.path()).expect("a file").permissions().mode() & 0o777, 0o644);
    }

    #[test]
    fn enlarged_file_is_replaced_unread() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        file.as_file().set_len(16 << 20).expect("extended");
        let before = bytes_read();
        write_if_changed(file.path(), HOSTS).expect("written");
        assert!(bytes_read() - before < 1 << 20);
        assert_eq!(fs::read_to_string(file.path()).expect("readable"), HOSTS);
    }
}
