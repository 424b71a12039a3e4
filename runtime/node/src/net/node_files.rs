//! The files that the node provides to every container: `/etc/hosts`, `/etc/hostname`, `/etc/resolv.conf` and the
//! namespace file (META-01).

use std::fmt::Write as _;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::{Arc, LazyLock};

use husk_api::Hostname;
use husk_engine::{DeferredFile, Mount};
use k8s_openapi::api::core::v1::{HostAlias, Pod, PodSpec};

use super::CLUSTER_DOMAIN;
use super::pod_info::is_host_network;

/// The kernel's maximum host name length.
const MAX_HOSTNAME: usize = 64;

/// Path of the hosts file in a container.
pub(super) const HOSTS_PATH: &str = "/etc/hosts";
const NAMESPACE_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";

/// The header of upstream's hosts file.
const HOSTS: &str = "# Kubernetes-managed hosts file.
127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::0\tip6-localnet
fe00::0\tip6-mcastprefix
fe00::1\tip6-allnodes
fe00::2\tip6-allrouters
";

/// The files of one pod, with their paths in the containers.
#[derive(Debug)]
pub(crate) struct NodeFiles(Vec<(&'static str, Arc<DeferredFile>)>);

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

/// The entries of a pod's hosts file, with names in lower case. All pods share those of the header.
#[derive(Debug)]
pub(super) struct HostEntries {
    header: &'static [(String, IpAddr)],
    own: Box<[(String, IpAddr)]>,
}

impl HostEntries {
    pub(super) fn new(pod: &Pod, ip: Ipv4Addr) -> Self {
        static HEADER: LazyLock<Vec<(String, IpAddr)>> = LazyLock::new(|| host_entries(HOSTS));

        let text = hosts(pod, ip);
        match text.strip_prefix(HOSTS) {
            Some(own) => Self { header: HEADER.as_slice(), own: host_entries(own).into() },
            None => Self { header: &[], own: host_entries(&text).into() },
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(String, IpAddr)> {
        self.header.iter().chain(&self.own)
    }
}

impl NodeFiles {
    /// Creates the files, which are stored in `dir` when a container changes them. The namespace file is for pods that
    /// get no token.
    pub(crate) fn new(dir: &Path, pod: &Pod, ip: Ipv4Addr, resolv_conf: &str, has_namespace_file: bool) -> Self {
        let mut contents = vec![("/etc/resolv.conf", resolv_conf.to_owned())];
        // An invalid host name is reported when the pod's containers start.
        if let Ok((nodename, _)) = identity(pod) {
            contents.extend([(HOSTS_PATH, hosts(pod, ip)), ("/etc/hostname", format!("{nodename}\n"))]);
        }
        if has_namespace_file {
            contents.push((NAMESPACE_PATH, pod.metadata.namespace.clone().unwrap_or_default()));
        }

        let host = |guest| dir.join(Path::new(guest).file_name().unwrap_or_default());
        Self(contents.into_iter().map(|(guest, text)| (guest, DeferredFile::new(host(guest), text))).collect())
    }

    /// Returns the files to which the [mounts](Self::mounts) refer.
    pub(crate) fn deferred(&self) -> Vec<Arc<DeferredFile>> {
        self.0.iter().map(|(_, file)| file.clone()).collect()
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
        let files = self.0.iter().filter(|(guest, _)| !is_provided(guest));
        let is_read_only = |guest: &str| has_read_only_root || !guest.starts_with("/etc/");
        files.map(|(guest, file)| Mount::new(file.path(), *guest, is_read_only(guest))).collect()
    }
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
