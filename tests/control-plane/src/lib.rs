//! Runs etcd, kube-apiserver, kube-controller-manager and kube-scheduler on loopback.
//!
//! As in a cluster from kubeadm, nodes are subject to Node authorization and NodeRestriction, and their client
//! certificates are approved automatically. All functions block, and panic on failure.

mod api;
mod link;
mod pki;
mod process;
mod proxy;
mod volumes;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use husk_prerequisites::{CONTROL_PLANE, find_program};
use husk_test_support::ports;
use husk_test_support::wait::Wait;
pub use link::Link;
pub use pki::{Authority, Issued};
pub use process::Process;
pub use proxy::Proxy;
use tempfile::TempDir;
use tokio_rustls::rustls::ClientConfig;
pub use volumes::with_own_volumes;

/// Timeout of [`wait_for`] and of a request.
const TIMEOUT: Duration = Duration::from_secs(180);
/// The user as which the API server calls nodes.
const KUBELET_CLIENT: &str = "kube-apiserver-kubelet-client";
const APISERVER: &str = "kube-apiserver";

/// The settings of a control plane.
#[derive(Clone, Debug)]
pub struct Options {
    /// Whether a silent node is marked after 6 s and loses its pods 5 s later, instead of after 50 s and 300 s.
    pub fast_eviction: bool,
    /// Whether the API server verifies the serving certificates of nodes.
    pub verify_kubelets: bool,
    /// Whether kube-scheduler runs.
    pub scheduler: bool,
    /// The lifetime of the certificates that the cluster signs. The default is one year.
    pub signing_duration: Option<Duration>,
    /// Further arguments for kube-apiserver.
    pub apiserver_args: Vec<String>,
    /// Further arguments for kube-controller-manager.
    pub controller_args: Vec<String>,
    /// A further address of the API server, for a test in a network namespace. It then listens on all addresses.
    pub address: Option<String>,
    /// An existing, empty directory for the data and the logs. The default is a temporary one.
    pub dir: Option<PathBuf>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            fast_eviction: false,
            verify_kubelets: false,
            scheduler: true,
            signing_duration: None,
            apiserver_args: Vec::new(),
            controller_args: Vec::new(),
            address: None,
            dir: None,
        }
    }
}

/// A running control plane, which stops when it is dropped.
pub struct ControlPlane {
    /// The running programs by name. They are dropped before the directory.
    processes: Mutex<Vec<(&'static str, Process)>>,
    options: Options,
    authority: Authority,
    tls: Arc<ClientConfig>,
    port: u16,
    etcd_url: String,
    dir: PathBuf,
    _temporary: Option<TempDir>,
}

impl ControlPlane {
    /// Like [`start`](Self::start), but reports the current test as skipped if a program is missing.
    #[track_caller]
    pub fn try_start(options: Options) -> Option<Self> {
        CONTROL_PLANE.check(is_installed()).then(|| Self::start(options))
    }

    /// Starts a control plane, and waits until pods can be created in the namespace `default`.
    pub fn start(options: Options) -> Self {
        let plane = Self::start_without_controllers(options);
        plane.allow_joining();
        plane.start_controllers();
        plane.wait_until_found("/api/v1/namespaces/default/serviceaccounts/default");
        plane.wait_until_found("/api/v1/namespaces/default/configmaps/kube-root-ca.crt");
        plane
    }

    /// Starts only etcd and the API server, so that objects change only on request.
    pub fn start_without_controllers(options: Options) -> Self {
        let temporary = options.dir.is_none().then(|| TempDir::with_prefix("husk-cluster-").expect("a directory"));
        let dir = options.dir.clone().or(temporary.as_ref().map(|dir| dir.path().to_owned())).expect("a directory");
        let authority = Authority::generate();
        let admin = authority.issue("admin", &["system:masters"], None);
        let (tls, etcd_url) = (api::tls_config(&authority, &admin), format!("http://127.0.0.1:{}", ports::reserve()));
        let (processes, port) = (Mutex::default(), ports::reserve());
        let plane = Self { processes, options, authority, tls, port, etcd_url, dir, _temporary: temporary };
        let Issued { certificate, key } = plane.issue("service-accounts", &[]);
        plane.write("service-accounts.crt", &certificate);
        plane.write("service-accounts.key", &key);
        plane.write_certificates("");
        plane.start_etcd();
        plane.start_apiserver();
        plane
    }

    /// Restarts the programs for one step of a rotation of the CA. They get their certificates from `signer`, if there is a
    /// new one, and also trust and publish the CAs in the PEM text `others`.
    pub fn restart_with_authorities(&mut self, signer: Option<Authority>, others: &str) {
        self.processes.lock().expect("no panic").retain(|(name, _)| *name == "etcd");
        if let Some(signer) = signer {
            self.tls = api::tls_config(&signer, &signer.issue("admin", &["system:masters"], None));
            self.authority = signer;
        }

        self.write_certificates(others);
        self.restart();
    }

    /// Restarts all programs but etcd. A controller manager that is still starting would exit without its API server.
    pub fn restart(&self) {
        self.processes.lock().expect("no panic").retain(|(name, _)| *name == "etcd");
        self.start_apiserver();
        self.start_controllers();
    }

    fn write_certificates(&self, others: &str) {
        let hosts: Vec<_> = ["127.0.0.1", "localhost"].into_iter().chain(self.options.address.as_deref()).collect();
        for (name, Issued { certificate, key }) in [
            ("ca", self.authority.own()),
            ("apiserver", self.authority.issue_for(&hosts, APISERVER, &[], None)),
            ("kubelet-client", self.issue(KUBELET_CLIENT, &[])),
        ] {
            self.write(&format!("{name}.crt"), &certificate);
            self.write(&format!("{name}.key"), &key);
        }

        self.write("trusted.crt", &(self.authority.own().certificate + others));
        let admin = self.issue("admin", &["system:masters"]);
        self.write("admin.kubeconfig", &self.authority.kubeconfig(&self.server(), &admin));
    }

    /// Returns the URL of the API server.
    pub fn server(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// Returns the port of the API server.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the directory with the data, the certificates and the logs.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the cluster's CA.
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// Returns the path of the CA's certificate.
    pub fn ca_file(&self) -> PathBuf {
        self.dir.join("ca.crt")
    }

    /// Returns the value of `--discovery-token-ca-cert-hash`.
    pub fn ca_hash(&self) -> String {
        self.authority.hash()
    }

    /// Returns the path of the administrator's kubeconfig.
    pub fn admin_kubeconfig(&self) -> PathBuf {
        self.dir.join("admin.kubeconfig")
    }

    /// Issues a certificate for a client, and for a server on loopback.
    pub fn issue(&self, common_name: &str, organizations: &[&str]) -> Issued {
        self.authority.issue(common_name, organizations, None)
    }

    /// Writes a kubeconfig, and returns its path.
    pub fn kubeconfig(&self, server: &str, user: &Issued) -> PathBuf {
        self.write(&format!("{}.kubeconfig", pki::random_hex(8)), &self.authority.kubeconfig(server, user))
    }

    /// Writes a kubeconfig for a node, without a certificate request.
    pub fn node_kubeconfig(&self, name: &str) -> PathBuf {
        self.kubeconfig(&self.server(), &self.issue(&format!("system:node:{name}"), &["system:nodes"]))
    }

    /// Returns a `kubectl` command for the administrator.
    pub fn kubectl(&self) -> Command {
        let mut command = self.tool("kubectl");
        command.env("KUBECACHEDIR", self.dir.join("kubectl-cache"));
        command
    }

    /// Returns a command for a Kubernetes tool, such as `kubeadm`, with the administrator's kubeconfig.
    pub fn tool(&self, name: &str) -> Command {
        let mut command = command(name);
        command.env("KUBECONFIG", self.admin_kubeconfig());
        command
    }

    /// Kills the API server.
    pub fn stop_apiserver(&self) {
        self.processes.lock().expect("no panic").retain(|(name, _)| *name != APISERVER);
    }

    /// Starts the API server, and waits until it is ready.
    pub fn start_apiserver(&self) {
        let (port, etcd, server) = (self.port, &self.etcd_url, self.server());
        let mut args = format!(
            "--etcd-servers={etcd} --bind-address=127.0.0.1 --secure-port={port} --advertise-address=127.0.0.1 \
             --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/16 --client-ca-file=trusted.crt \
             --tls-cert-file=apiserver.crt --tls-private-key-file=apiserver.key --service-account-issuer={server} \
             --service-account-key-file=service-accounts.crt --service-account-signing-key-file=service-accounts.key \
             --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction --enable-bootstrap-token-auth \
             --kubelet-client-certificate=kubelet-client.crt --kubelet-client-key=kubelet-client.key \
             --kubelet-preferred-address-types=InternalIP --allow-privileged"
        );
        if self.options.fast_eviction {
            args += " --default-unreachable-toleration-seconds=5 --default-not-ready-toleration-seconds=5";
        }
        if self.options.address.is_some() {
            args += " --bind-address=0.0.0.0";
        }
        if self.options.verify_kubelets {
            args += " --kubelet-certificate-authority=ca.crt";
        }
        self.spawn(APISERVER, &args, &self.options.apiserver_args);
        self.wait_until_found("/readyz");
    }

    fn start_etcd(&self) {
        let (client, peer) = (&self.etcd_url, format!("http://127.0.0.1:{}", ports::reserve()));
        let args = format!(
            "--data-dir=etcd --listen-client-urls={client} --advertise-client-urls={client} --listen-peer-urls={peer} \
             --initial-advertise-peer-urls={peer} --initial-cluster=default={peer} --unsafe-no-fsync"
        );
        self.spawn("etcd", &args, &[]);
    }

    fn start_controllers(&self) {
        let common = |name: &str| {
            let user = self.issue(&format!("system:{name}"), &[]);
            self.write(&format!("{name}.kubeconfig"), &self.authority.kubeconfig(&self.server(), &user));
            format!("--kubeconfig={name}.kubeconfig --secure-port=0 --leader-elect=false")
        };
        let mut args = common("kube-controller-manager");
        args += " --use-service-account-credentials --root-ca-file=trusted.crt --cluster-signing-cert-file=ca.crt \
            --cluster-signing-key-file=ca.key --controllers=*,bootstrapsigner,tokencleaner --flex-volume-plugin-dir=flex";
        if self.options.fast_eviction {
            args += " --node-monitor-grace-period=6s --node-monitor-period=1s";
        }
        let duration =
            self.options.signing_duration.map(|span| format!("--cluster-signing-duration={}s", span.as_secs()));
        self.spawn("kube-controller-manager", &args, &[duration.as_slice(), &self.options.controller_args].concat());
        if self.options.scheduler {
            self.spawn("kube-scheduler", &common("kube-scheduler"), &[]);
        }
    }

    fn spawn(&self, name: &'static str, args: &str, more: &[String]) {
        let mut command = command(name);
        command.current_dir(&self.dir).args(args.split_whitespace()).args(more);
        let process = Process::spawn(command, &self.dir.join(format!("{name}.log")));
        self.processes.lock().expect("no panic").push((name, process));
    }

    fn wait_until_found(&self, path: &str) {
        wait_for(path, || {
            self.processes.lock().expect("no panic").iter_mut().for_each(|(_, process)| process.assert_running());
            (self.request("GET", path, None).0 == 200).then_some(())
        });
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.join(name);
        fs::write(&path, text).expect("the directory is writable");
        path
    }
}

/// Returns whether the programs of the control plane are available.
pub fn is_installed() -> bool {
    ["etcd", APISERVER, "kube-controller-manager", "kube-scheduler"].into_iter().all(|name| find(name).is_some())
}

/// Returns whether the installed API server is older than Kubernetes 1.`minor`.
pub fn is_older_than(minor: u32) -> bool {
    find(APISERVER).is_some_and(|program| {
        let output = Command::new(program).arg("--version").output().expect("the API server starts");
        let version = String::from_utf8_lossy(&output.stdout);
        version.split('.').nth(1).and_then(|own| own.parse::<u32>().ok()).expect("a version") < minor
    })
}

/// Returns the program that was installed with the API server, or else the one on the `PATH`.
fn find(name: &str) -> Option<PathBuf> {
    let sibling = find_program(APISERVER).map(|apiserver| apiserver.with_file_name(name));
    sibling.filter(|path| path.is_file()).or_else(|| find_program(name))
}

fn command(name: &str) -> Command {
    Command::new(find(name).unwrap_or_else(|| panic!("{name} is not installed; {}", CONTROL_PLANE.remedy)))
}

/// Polls until `check` returns a value, and panics if that takes more than three minutes.
#[track_caller]
pub fn wait_for<T>(what: &str, check: impl FnMut() -> Option<T>) -> T {
    Wait::DEFAULT.timeout(TIMEOUT).interval(Duration::from_millis(200)).until(what, check)
}
