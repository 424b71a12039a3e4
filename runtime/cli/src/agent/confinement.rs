//! Derives the agent's privileges from its configuration, and gives up all others.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use clap::Args;
use clap::builder::BoolishValueParser;
use husk_agent::DaemonConfig;
use husk_confine::{Capability, Writable, confine_agent, is_board};
use husk_util::parent_dir;

/// The flags of `husk agent` for its second boundary.
#[derive(Args, Clone)]
pub(super) struct Confinement {
    /// Keep only the privileges that the configuration needs, under seccomp and Landlock
    #[arg(long, env = "HUSK_CONFINE", value_parser = BoolishValueParser::new())]
    confine: bool,
    /// Internal: the default of husk.allowedHostPaths
    #[arg(long, value_name = "DIR", env = "HUSK_DEFAULT_HOST_PATH", hide = true)]
    pub(super) default_host_path: Option<PathBuf>,
}

impl Confinement {
    /// Applies the limits. No other thread may exist yet.
    pub(super) fn apply(&self, config: &DaemonConfig) {
        if !self.confine {
            return;
        }

        let allowed = config.writable_host_paths();
        let writable = allowed.map_or(Writable::Everything, |dirs| Writable::Only(own_dirs(config, dirs)));
        let own = std::env::current_exe().ok();
        // A rule cannot name a file in a slot that is not mounted yet.
        let compiler = husk_engine::installed_compiler().map(|path| if path.exists() { path } else { "/".into() });
        let programs = Vec::from_iter(own.into_iter().chain(compiler));
        let extra = [
            config.file.husk.devices.has_can_buses().then_some(Capability::NetAdmin),
            is_board().then_some(Capability::SysTime),
        ];

        for omission in confine_agent(writable, &programs, &Vec::from_iter(extra.into_iter().flatten())) {
            tracing::warn!("{omission}");
        }
    }
}

/// Returns the directories that the agent writes to. It creates them, because a rule needs its directory to exist.
fn own_dirs(config: &DaemonConfig, volumes: Vec<PathBuf>) -> Vec<PathBuf> {
    let files = std::iter::once(&config.socket);
    #[cfg(feature = "cluster")]
    let files = files.chain(config.cluster.iter().flat_map(|cluster| &cluster.settings.kubeconfig));

    let parents = files.map(|file| parent_dir(file).to_owned());
    let private = [Some(config.node.data_dir.clone()), config.node.cache_dir.clone(), husk_node::memory_volumes_dir()]
        .into_iter()
        .flatten();
    let created: Vec<_> =
        private.map(|dir| (dir, 0o700)).chain(parents.chain(volumes).map(|dir| (dir, 0o755))).collect();
    for (dir, mode) in &created {
        // The part of the agent that uses a directory reports why it is missing.
        let _ = DirBuilder::new().recursive(true).mode(*mode).create(dir);
    }

    // Spare copies are kept beside these files, and a damaged one is repaired.
    let existing =
        [config.bundles.as_ref().map(|it| it.folder.clone()), config.secure_listen.clone().map(|(_, dir)| dir)];

    // A part of the data may be on another disk.
    let entries = config.node.data_dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let links = entries.filter(|entry| entry.is_symlink());
    created.into_iter().map(|(dir, _)| dir).chain(existing.into_iter().flatten()).chain(links).collect()
}
