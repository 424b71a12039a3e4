//! The ConfigMaps and Secrets that belong to a version of a pod.

use crate::view;

/// The way in which a pod uses a ConfigMap or a Secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// A container reads it when it starts.
    Environment,
    /// Changes reach the running containers.
    Volume,
}

/// One place at which a pod refers to a ConfigMap or a Secret.
#[derive(Clone, Copy, Debug)]
pub struct Reference<'a> {
    /// `configmaps` or `secrets`.
    pub resource: &'static str,
    /// The object's name.
    pub name: &'a str,
    /// Whether the pod starts without the object.
    pub is_optional: bool,
    /// The place, which stays when a release gives the object another name.
    pub place: Place<'a>,
}

/// The place of a [`Reference`]. A number counts the references to one resource within their list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place<'a> {
    /// An entry of this container's `envFrom`
    Source(&'a str, usize),
    /// A container and one of its variables
    Variable(&'a str, &'a str),
    /// A source of this volume
    Volume(&'a str, usize),
}

impl Reference<'_> {
    /// Returns `RESOURCE/NAME`.
    pub fn path(&self) -> String {
        format!("{}/{}", self.resource, self.name)
    }

    /// Returns the way in which the pod uses the object here.
    pub fn usage(&self) -> Usage {
        if matches!(self.place, Place::Volume(..)) { Usage::Volume } else { Usage::Environment }
    }
}

/// Returns the references in a pod's variables, and then those in its volumes.
pub fn references(spec: view::PodSpec<'_>) -> Vec<Reference<'_>> {
    let mut all: Vec<Reference<'_>> = Vec::new();
    let mut add = |first, [config_map, secret]: [(_, Option<bool>); 2]| {
        for (resource, (name, optional)) in [("configmaps", config_map), ("secrets", secret)] {
            if str::is_empty(name) {
                continue;
            }

            let mut place = first;
            for known in all.iter().filter(|known| known.resource == resource) {
                if let (true, Place::Source(_, number) | Place::Volume(_, number)) = (known.place == place, &mut place)
                {
                    *number += 1;
                }
            }
            all.push(Reference { resource, name, is_optional: optional == Some(true), place });
        }
    };

    for container in spec.all_containers() {
        for source in container.env_from() {
            let map = source.config_map_ref();
            let secret = source.secret_ref();
            add(Place::Source(container.name(), 0), [(map.name(), map.optional()), (secret.name(), secret.optional())]);
        }
        for variable in container.env() {
            let map = variable.value_from().config_map_key_ref();
            let secret = variable.value_from().secret_key_ref();
            let place = Place::Variable(container.name(), variable.name());
            add(place, [(map.name(), map.optional()), (secret.name(), secret.optional())]);
        }
    }

    for volume in spec.volumes() {
        let place = Place::Volume(volume.name(), 0);
        let map = volume.config_map();
        let secret = volume.secret();
        add(place, [(map.name(), map.optional()), (secret.secret_name(), secret.optional())]);

        for source in volume.projected().sources() {
            let map = source.config_map();
            let secret = source.secret();
            add(place, [(map.name(), map.optional()), (secret.name(), secret.optional())]);
        }
    }
    all
}

/// Calls `visit` with the resource and the name of each ConfigMap and Secret in a pod's variables and volumes.
pub fn visit_configuration(spec: view::PodSpec<'_>, visit: &mut dyn FnMut(&'static str, &str, Usage)) {
    references(spec).iter().for_each(|reference| visit(reference.resource, reference.name, reference.usage()));
}
