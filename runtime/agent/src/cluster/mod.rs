//! Connects the agent to a Kubernetes cluster: the node's certificate, the replication and the kubelet API.

mod leftovers;
mod report;
pub(crate) mod settings;
mod state;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use husk_api::Gates;
use husk_api::replica::is_replica;
use husk_apiserver::preparation::Preparer;
use husk_apiserver::{Api, set_restarter};
use husk_cluster::{
    CertificateManager, JoinConfig, KubeletApiConfig, Membership, ReplicaConfig, Replicator, follow_authorities,
    node_annotations, serve_kubelet_api, set_preparer,
};
use husk_node::Kubelet;
use husk_util::{Uplink, supervise};
use tokio::sync::watch;

use self::report::Reporter;
use self::settings::local::LocalRequests;
use self::settings::{Channel, Keys, Origin, SettingsSync};
use crate::ClusterSettings;
use crate::inspector::ClusterState;
use crate::managed::Managed;
use crate::managed::state::Access;
use crate::pod_object::is_mirror_pod;
use crate::restart::Restarts;
use crate::tasks::{Tasks, named};

/// How the agent takes part in a cluster. It may join one, or leave it, while it runs.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The location of the node's credentials.
    pub join: JoinConfig,
    /// How the node presents itself to the cluster.
    pub settings: ClusterSettings,
}

/// The parts of the agent that run the cluster's pods.
#[derive(Clone, Copy)]
pub(crate) struct Member<'a> {
    pub(crate) node: &'a Arc<Kubelet>,
    pub(crate) gates: Gates,
    pub(crate) preparer: &'a Preparer,
}

/// The parts of the agent that the cluster's administrators can act on.
pub(crate) struct Administered {
    pub(crate) keys: Keys,
    /// Set if the agent's process applies managed settings when it starts.
    pub(crate) managed: Option<Managed>,
    pub(crate) restarts: Restarts,
    /// Whether the node's own API listens with TLS.
    pub(crate) is_listening: bool,
}

impl ClusterConfig {
    /// Creates the configuration.
    pub fn new(join: JoinConfig, settings: ClusterSettings) -> Self {
        Self { join, settings }
    }

    /// Sets the uplink of the cluster's clients. A flag may have changed `metered` in the settings.
    pub(crate) fn with_uplink(mut self, uplink: Uplink) -> Self {
        self.join.uplink = Uplink { metered: self.settings.metered, ..uplink };
        self
    }

    pub(crate) fn replica_config(&self, node_name: &str, gates: Gates) -> ReplicaConfig {
        let (settings, mut config) = (self.settings.clone(), ReplicaConfig::new(node_name));
        // The API server must be sent to an address on which the kubelet API listens.
        let bound = settings.address.filter(|address| !address.is_unspecified());
        config.node_ip = if settings.node_ip.is_empty() { bound.into_iter().collect() } else { settings.node_ip };
        config.node_labels = settings.node_labels;
        config.register_with_taints = settings.register_with_taints;
        config.provider_id = settings.provider_id;
        config.is_relayed = settings.relay.is_some();
        config.metered = settings.metered;
        config.lease_interval = settings.lease_interval;
        config.node_status_report_frequency = settings.node_status_report_frequency;
        config.gates = gates;
        config
    }

    pub(crate) fn kubelet_api_config(&self, node_name: &str) -> KubeletApiConfig {
        let mut config = KubeletApiConfig::new(node_name, &self.join.dir, |pod| is_replica(pod) || is_mirror_pod(pod));
        let settings = self.settings.clone();
        (config.address, config.port, config.node_ip) = (settings.address, settings.port, settings.node_ip);
        (config.tls_cert_file, config.tls_private_key_file) = (settings.tls_cert_file, settings.tls_private_key_file);
        config.client_ca_file = settings.client_ca_file;
        config.server_tls_bootstrap = settings.server_tls_bootstrap;
        (config.relay, config.relay_ca_file) = (settings.relay, settings.relay_ca_file);
        config.metered = settings.metered;
        config
    }

    /// Starts the tasks, and returns the function that reports their state, and the membership.
    ///
    /// They take over those of the `leftovers`
    /// that may belong to the cluster's pods.
    pub(crate) fn start(
        &self,
        api: &Api,
        Member { node, gates, preparer }: Member<'_>,
        administered: Administered,
        leftovers: &mut Vec<PathBuf>,
        tasks: &mut Tasks,
    ) -> (ClusterState, watch::Receiver<Membership>) {
        let manager = CertificateManager::new(self.join.clone());
        let (client, membership, name) = (manager.client(), manager.membership(), node.node_name());
        let (endpoint_sender, endpoint) = watch::channel(None);
        let (config, services) = (self.replica_config(name, gates), node.network().remote_services());
        let mut replicator =
            Replicator::new(config, client.clone(), api.registry().clone(), endpoint.clone(), services);
        set_preparer(&mut replicator, preparer);

        let Administered { keys, managed, restarts, is_listening } = administered;
        let (status, settings) = watch::channel(serde_json::Value::Null);
        let reporter = Reporter {
            node_name: name.to_owned(),
            run: uuid::Uuid::new_v4().simple().to_string(),
            keys: keys.clone(),
            client: client.clone(),
            objects: api.objects().clone(),
            annotations: node_annotations(&replicator),
            settings,
        };
        if let Some(managed) = managed {
            let requests = restarts.clone();
            set_restarter(api, Box::new(move |part| requests.request(part)));

            // The first dial must not wait for an address that the cluster has left.
            let addresses = self.join.uplink.addresses.clone();
            addresses.set_servers(managed.load().unwrap_or_default().active().document.extension.servers.clone());

            let local = LocalRequests::new(api.objects().clone(), name.to_owned());
            let cluster = Channel { origin: Origin::Cluster, annotations: node_annotations(&replicator), status };
            let sync = SettingsSync {
                addresses,
                lease_seconds: self.settings.lease_interval.map_or(0, |interval| interval.as_secs()),
                started: tokio::time::Instant::now(),
                managed,
                keys,
                node: node.clone(),
                objects: api.objects().clone(),
                client: client.clone(),
                restarts,
                channels: [cluster, local.channel()],
                membership: membership.clone(),
                own_access: if is_listening { Access::Api } else { Access::OnSite },
                connection: replicator.connection(),
                endpoint,
            };
            tasks.spawn(named("the local settings", async move { supervise("local-settings", || local.run()).await }));
            tasks.spawn(named(
                "the managed settings",
                async move { supervise("cluster-settings", || sync.run()).await },
            ));
            tasks
                .spawn(named("the node's report", async move { supervise("cluster-report", || reporter.run()).await }));
        }

        let authorities = follow_authorities(self.join.clone(), client.clone());
        tasks.spawn(named("the cluster's CAs", authorities));
        let state = state::reporter(self.join.clone(), &client, membership.clone(), replicator.connection());
        if *membership.borrow() == Membership::Member {
            let kept = leftovers.extract_if(.., |dir| leftovers::may_be_of_cluster(dir)).collect();
            let removal = leftovers::remove_unclaimed(kept, replicator.first_list(), node.clone());
            tasks.spawn(named("the removal of unknown pods", removal));
        }
        tasks.spawn(named("the node's certificate", manager.run()));
        tasks.spawn(named("the replication", replicator.run(membership.clone())));
        let kubelet_api = serve_kubelet_api(self.kubelet_api_config(name), client, api.clone(), endpoint_sender);
        tasks.spawn(named("the kubelet API", kubelet_api));
        (state, membership)
    }
}

/// Returns the location of the credentials. The node's name is left empty.
pub fn join_config(settings: &ClusterSettings, data_dir: &Path) -> JoinConfig {
    let absolute = |path: &Option<PathBuf>| path.as_ref().and_then(|path| std::path::absolute(path).ok());
    let mut config = JoinConfig::new("", data_dir);
    config.kubeconfig = absolute(&settings.kubeconfig);
    config.bootstrap_kubeconfig = absolute(&settings.bootstrap_kubeconfig);
    config.rotate = settings.rotate_certificates.unwrap_or(true);
    config
}

/// Returns the name of the node in the stored certificate.
pub fn certified_name(config: &JoinConfig) -> Option<String> {
    config.credentials()?.identity?.info().node_name().map(str::to_owned)
}
