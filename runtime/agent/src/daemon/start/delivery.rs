//! Starts the parts of the agent through which modules and bundles arrive.

use std::sync::Arc;

use husk_apiserver::{Api, Objects};
use husk_images::bundle::{ForNode, SavedStatus, Unsigned};
use husk_node::Kubelet;
use husk_util::monitor;
use tokio::sync::watch;

use super::State;
use crate::DaemonConfig;
use crate::sources::bundles;
use crate::sources::bundles::inbox::RescanHandle;
use crate::sources::owners::Owners;
use crate::sources::rehearsals::Rehearser;
use crate::tasks::{Tasks, named};
use crate::uploads::NodeUploads;
use crate::uploads::retention::Retention;

/// Binds the pods of bundles that an earlier release has imported to their images, before any of them starts.
pub(super) async fn bind_shipments(config: &DaemonConfig, state: &State) -> Arc<Retention> {
    let retention = Arc::new(Retention::new(&state.store, config.node.data_dir.clone(), bundle_target(config)));
    let binding = retention.clone();

    // The retention's loop logs an error, and tries again.
    let _ = husk_util::task::spawn_blocking(move || binding.bind_shipments()).await;
    retention
}

/// Serves the uploads of modules and bundles, and starts to retain the modules that objects refer to. Returns the channel
/// for the verdicts that the API serves.
pub(super) fn start_uploads(
    config: &DaemonConfig,
    state: &State,
    api: &Api,
    node: &Kubelet,
    retention: &Arc<Retention>,
    rehearser: Rehearser,
    tasks: &mut Tasks,
) -> watch::Sender<SavedStatus> {
    let data_dir = config.node.data_dir.clone();
    let releases = watch::Sender::default();
    let retaining = retention.clone().run(state.version.clone());
    tasks.spawn(named("the retention of modules", monitor("module-retention", retaining)));

    let bundles = config.bundles.clone();
    let uploads = NodeUploads {
        data_dir,
        node: bundle_target(config),
        signed_only: config.node.images_config.signed_only
            || bundles.as_ref().is_some_and(|it| it.unsigned == Unsigned::Rejected),
        bundles,
        objects: state.objects.clone(),
        owners: Owners::new(state.objects.clone()),
        releases: releases.subscribe(),
        rehearser,
        retention: retention.clone(),
        host_paths: node.images().host_paths().clone(),
        claimed: 0.into(),
    };
    husk_apiserver::set_uploads(api, Arc::new(uploads));
    releases
}

/// Returns the properties of the node that a bundle is checked against.
fn bundle_target(config: &DaemonConfig) -> ForNode {
    let name = config.node.node_name.clone();
    ForNode { name, gates: config.gates, metering: config.node.limits.metering, ..ForNode::default() }
}

/// Starts importing bundles, if a directory is configured for them.
pub(super) async fn start_bundles(
    config: &DaemonConfig,
    objects: &Objects,
    node: &Kubelet,
    tasks: &mut Tasks,
) -> Option<RescanHandle> {
    let source = config.bundles.clone()?;
    let target = bundle_target(config);
    let (inbox, importer) = bundles::start(source, &config.node.data_dir, target, objects, node.images()).await;
    tasks.spawn(named("the bundles", monitor("bundles", importer)));
    Some(inbox)
}
