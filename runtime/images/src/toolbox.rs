//! The toolbox: the image that runs the well-known commands that other images lack.

use husk_engine::Image;
use k8s_openapi::api::core::v1::Container;

/// Name of the image.
pub const TOOLBOX: &str = "toolbox";

/// Returns the programs that the exec probes and hooks of a container name.
pub fn exec_programs(container: &Container) -> Vec<String> {
    let probes = [&container.startup_probe, &container.readiness_probe, &container.liveness_probe];
    let probes = probes.into_iter().flatten().map(|probe| &probe.exec);
    let hooks = container.lifecycle.iter().flat_map(|hooks| [&hooks.post_start, &hooks.pre_stop]);
    let actions = probes.chain(hooks.flatten().map(|hook| &hook.exec)).flatten();
    actions.filter_map(|action| action.command.as_ref()?.first().cloned()).collect()
}

/// Returns whether an image is one that ships with Husk, in any release. The toolbox then runs a container's `command`
/// that names a shell or another basic command.
pub fn is_builtin(image: &Image) -> bool {
    let is_single_file = image.root().is_none();
    is_single_file && include_str!("../../../images/built-in.txt").lines().any(|name| name == image.entry_name())
}
