//! Adds the toolbox to a bundle whose commands, probes or hooks need it. A node without a compiler cannot run its built-in one.

use std::collections::BTreeMap;

use husk_engine::Image;

use super::{Plan, ResolvedImage, StagingStore};
use crate::bundle::pods::{ForNode, read};
use crate::toolbox::{is_shell, is_shell_in_builtin};
use crate::{Reference, TOOLBOX, exec_programs};

impl Plan<'_> {
    /// Returns the toolbox if a container needs it and `images` lack it. `images` must be in the staging store.
    pub(super) fn needed_toolbox(
        &self,
        images: &BTreeMap<String, ResolvedImage>,
        staging: &StagingStore,
    ) -> Option<ResolvedImage> {
        let find = |name: &str| images.get(&name.parse::<Reference>().ok()?.tagged());
        if find(TOOLBOX).is_some() {
            return None;
        }
        let (reference, path) = (TOOLBOX.parse().ok()?, self.images.resolve(TOOLBOX, staging.dir.path()).ok()?);
        let toolbox = Image::open(&path).ok()?;
        let manifests = self.pods.iter().filter_map(|(file, _)| read(&file.name, &file.text, &ForNode::default()).ok());
        let specs = manifests.flat_map(|manifest| manifest.entries).filter_map(|entry| entry.pod?.spec);
        let mut containers = specs.flat_map(|spec| spec.init_containers.into_iter().flatten().chain(spec.containers));
        let image_use = containers.find_map(|container| {
            let mut programs = exec_programs(&container);
            let command = container.command.as_deref().unwrap_or_default();
            let shell = command.first().filter(|name| is_shell(name));
            if programs.is_empty() && shell.is_none() {
                return None;
            }

            let resolved = find(container.image.as_deref()?)?;
            let image = staging.store.open_leased(&resolved.reference).ok()??.image;
            programs.extend(shell.filter(|_| is_shell_in_builtin(&image, command)).cloned());
            programs.iter().any(|program| image.needs_toolbox(program, &toolbox)).then(|| resolved.image_use.clone())
        })?;
        Some(ResolvedImage { reference, path, image_use })
    }
}
