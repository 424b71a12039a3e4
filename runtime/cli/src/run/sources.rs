//! The files of a run.

use std::path::PathBuf;

use clap::Args;
use husk_api::k8s::PodSpec;
use husk_images::ImageTable;

use super::bundles;
use crate::manifest::{self, Depth, Inputs, Manifests, Purpose};

/// The arguments of `husk run` that define its pods.
#[derive(Args, Clone)]
pub(super) struct Sources {
    /// Manifests with pods or workloads and the objects that they use, directories of them, modules, or bundles; `-`
    /// reads standard input
    #[arg(required_unless_present = "args", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Arguments for a single module
    #[arg(last = true)]
    args: Vec<String>,
    #[command(flatten)]
    depth: Depth,
}

impl Sources {
    /// Returns whether the run consists of one module without a manifest.
    pub(super) fn is_module(&self) -> bool {
        matches!(&*self.files, [file] if manifest::is_module(file))
    }

    /// Returns the paths on the command line. Unless it follows a module, `--` only ends the flags.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let further = self.args.iter().filter(|_| !self.is_module()).map(PathBuf::from);
        self.files.iter().cloned().chain(further).collect()
    }

    /// Returns whether a path is meant as a bundle, even if it is not a valid one.
    pub(super) fn has_bundle(&self) -> bool {
        self.paths().iter().any(|path| manifest::is_packed(path))
    }

    /// Returns the objects, and the files and directories from which they were read. `aliases` has the mappings of
    /// `--image`.
    pub(super) fn read(&self, aliases: &ImageTable) -> (Manifests, Vec<PathBuf>) {
        let inputs = Inputs::find(&self.paths(), self.depth, Purpose::Try);
        let mut manifests = manifest::read_for_run(&inputs);
        bundles::read(&inputs.bundles, aliases, &mut manifests);

        for spec in manifests.pods.iter_mut().filter_map(|found| found.pod.spec.as_mut()) {
            remove_placement(spec);
            if let ([container], true) = (&mut *spec.containers, self.is_module()) {
                // The node would expand `$(NAME)`.
                container.args = Some(self.args.iter().map(|arg| arg.replace('$', "$$")).collect());
                #[cfg(feature = "compile")]
                publish_handler(container, &self.files[0]);
            }
        }

        // The index of a bundle that is a directory changes with any of its contents.
        let indexes = inputs.bundles.iter().map(|bundle| bundle.join("index.json")).collect();
        (manifests, [inputs.files, inputs.directories, inputs.skipped, indexes].concat())
    }
}

/// Opens the port of an HTTP handler on localhost, because the raw output omits the pod's IP address.
#[cfg(feature = "compile")]
fn publish_handler(container: &mut husk_api::k8s::Container, module: &std::path::Path) {
    if std::fs::read(module).is_ok_and(|binary| husk_engine::exports_http_handler(&binary)) {
        let port =
            serde_json::json!({"protocol": "TCP", "containerPort": 8080, "hostIP": "127.0.0.1", "hostPort": 8080});
        container.ports = husk_api::from_json(&port).ok().map(|port| vec![port]);
    }
}

/// Removes the constraints that would keep a pod pending forever: a run has no node labels and no pod groups, and no
/// client can remove a scheduling gate. The manifest reader warns about each of these fields.
fn remove_placement(spec: &mut PodSpec) {
    spec.affinity = None;
    spec.node_selector = None;
    spec.scheduling_gates = None;
    spec.scheduling_group = None;
    spec.topology_spread_constraints = None;
}
