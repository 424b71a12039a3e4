//! Detects the workloads whose shipped template a client has changed, as `kubectl rollout undo` and `set image` do.

use std::collections::BTreeMap;

use husk_api::manifest::template_path;
use husk_api::view;
use husk_apiserver::{Object, Registry};

use crate::sources::objects::FileObject;
use crate::sources::objects::reconcile::dry_run;

/// The results for one choice of releases, by the uid of each workload, with the generation that they are for.
#[derive(Default)]
pub(super) struct Edits(BTreeMap<String, (i64, bool)>);

impl Edits {
    /// Returns whether applying a manifest again would change the template of its workload. Fields that the manifest does
    /// not set, such as the time of a `kubectl rollout restart`, make no difference.
    pub(super) async fn is_edited(&mut self, registry: &Registry, manifest: &FileObject, stored: &Object) -> bool {
        let generation = stored.meta().generation().unwrap_or(0);
        let Some(path) = template_path(stored.kind()).filter(|_| generation > 1) else { return false };
        if let Some((_, is_edited)) = self.0.get(stored.uid()).filter(|(known, _)| *known == generation) {
            return *is_edited;
        }

        let Some(applied) = dry_run(registry, manifest).await else { return false };
        let stored_json = stored.to_value();
        let template = |object| path.split('.').fold(view::Json::new(object), view::Json::get).to_value();

        let is_edited = template(&applied) != template(&stored_json);
        self.0.insert(stored.uid().to_owned(), (generation, is_edited));
        is_edited
    }
}
