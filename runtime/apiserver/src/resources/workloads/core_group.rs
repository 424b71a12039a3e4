//! Definitions of the workload resources in the core group.

use husk_api::view;
use k8s_openapi::api::core::v1::{PodTemplate, ReplicationController};

use super::columns::{self, NAME};
use super::strategy::{increment_generation, keep_status_and_inherit_labels, workload};
use super::{SCALE, STATUS};
use crate::resource::{Column, Resource, Strategy};
use crate::resources::network::{label_pairs, or_none};
use crate::resources::typed;

/// ReplicationControllers.
pub static REPLICATION_CONTROLLERS: Resource = Resource {
    short_names: &["rc"],
    categories: &["all"],
    subresources: &[SCALE, STATUS],
    strategy: Strategy { prepare_update: keep_status_and_inherit_labels, ..workload::<ReplicationController>() },
    columns: columns::REPLICAS,
    row: columns::replicas_row,
    selectable: &["status.replicas"],
    ..typed::resource::<ReplicationController>("replicationcontroller")
};

/// PodTemplates.
pub static POD_TEMPLATES: Resource = Resource {
    strategy: Strategy {
        prepare_update: |old, new, _| {
            if new["template"] != old["template"] {
                increment_generation(old, new);
            }
            Vec::new()
        },
        ..workload::<PodTemplate>()
    },
    columns: &[
        NAME,
        Column::text("Containers", "Names of the containers in the template"),
        Column::text("Images", "Images of the containers in the template"),
        Column::text("Pod Labels", "Labels of the template"),
    ],
    row: |object, _| {
        let [names, images] = columns::containers(object);
        let labels = view::PodTemplate::new(object).template().meta().labels();
        vec![view::meta(object).name().into(), names, images, or_none(label_pairs(labels)).into()]
    },
    ..typed::resource::<PodTemplate>("podtemplate")
};
