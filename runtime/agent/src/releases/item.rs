//! One object or static pod of a release, with the facts that the other modules need from its manifest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use husk_api::bundle::{DATA_ANNOTATION, IMAGES_ANNOTATION, describe};
use husk_api::manifest::{content_digest, template_path};
use husk_api::{trial, view};
use husk_apiserver::{Key, PODS};
use husk_release::Terms;
use serde_json::Value;

use super::data::{self, Use};
use crate::sources::contents::FilePod;
use crate::sources::objects::FileObject;
use crate::trials::subject_of;

#[derive(Clone, Debug)]
pub(super) enum Body {
    Pod(Arc<FilePod>),
    Object(Arc<FileObject>),
}

#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) kind: &'static str,
    /// The kind, the namespace and the name, as the manifest gives them.
    pub(super) subject: String,
    /// The key of the object or of the mirror pod.
    pub(super) key: Key,
    /// The digest of the definition as it was shipped.
    pub(super) id: String,
    pub(super) body: Body,
    /// The facts about its pod template, if it has one.
    pub(super) template: Option<Template>,
    /// The digests of the values of a ConfigMap or a Secret, by key.
    pub(super) values: BTreeMap<String, String>,
}

#[derive(Clone, Debug)]
pub(super) struct Template {
    pub(super) uses: Vec<Use>,
    /// The digest that binds it to the images of its bundle.
    pub(super) images: Option<String>,
    /// Whether its pods run until they are replaced.
    pub(super) is_service: bool,
    pub(super) trial: TrialAnnotation,
    pub(super) terms: Terms,
    pub(super) data_format: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TrialAnnotation {
    Absent,
    On,
    Off,
}

impl Item {
    /// Returns `None` for a kind that this agent does not serve.
    pub(super) fn new(body: Body, node_name: &str) -> Option<Self> {
        let json = body.to_value();
        let (kind, subject, key, id) = match &body {
            Body::Pod(file) => {
                let meta = view::meta(&json);
                let id = content_digest(&format!("{} {}", file.pod.content, meta.uid()));
                ("Pod", subject_of(meta, node_name)?, PODS.key(meta.namespace(), meta.name()), id)
            }
            Body::Object(object) => {
                let kind = object.resource()?.kind;
                let subject = describe(kind, &object.key.namespace, &object.key.name);
                (kind, subject, object.key.clone(), object.digest.clone())
            }
        };

        let object = view::Object::new(&json);
        let template = template_of(kind, object.json()).map(|template| Template::new(kind, object, template));
        let values = if matches!(kind, "ConfigMap" | "Secret") { data::values(object.json()) } else { BTreeMap::new() };
        Some(Self { kind, subject, key, id, body, template, values })
    }

    pub(super) fn uses(&self) -> &[Use] {
        self.template.as_ref().map_or(&[], |template| &template.uses)
    }

    /// Returns the item as a definition of another file.
    pub(super) fn in_file(&self, file: &str) -> Self {
        let body = match &self.body {
            Body::Pod(it) => Body::Pod(Arc::new(FilePod { pod: it.pod.clone().in_file(file), rank: it.rank })),
            Body::Object(it) => Body::Object(Arc::new(FileObject { file: file.into(), ..FileObject::clone(it) })),
        };
        Self { body, ..self.clone() }
    }

    /// Returns the item with a template that differs for each `stamp`, so that its pods are replaced.
    pub(super) fn with_stamp(&self, stamp: &str) -> Self {
        let body = match &self.body {
            Body::Pod(it) => Body::Pod(Arc::new(FilePod { pod: it.pod.clone().with_data(stamp), rank: it.rank })),
            Body::Object(object) => {
                let mut json = self.body.to_value();
                json["spec"]["template"]["metadata"]["annotations"][DATA_ANNOTATION] = stamp.into();
                Body::Object(Arc::new(object.with_json(&json)))
            }
        };
        Self { body, ..self.clone() }
    }
}

impl Body {
    pub(super) fn to_value(&self) -> Value {
        match self {
            Self::Pod(file) => serde_json::to_value(&file.pod.pod).unwrap_or_default(),
            Self::Object(object) => serde_json::from_str(&object.json).unwrap_or_default(),
        }
    }

    pub(super) fn rank(&self) -> Option<i32> {
        match self {
            Self::Pod(file) => file.rank,
            Self::Object(object) => object.rank,
        }
    }
}

/// Returns the pod template of an object that creates pods. A Pod is its own.
pub(super) fn template_of<'a>(kind: &str, object: view::Json<'a>) -> Option<view::PodTemplateSpec<'a>> {
    let path = if kind == "Pod" { "" } else { template_path(kind).filter(|_| kind != "PodTemplate")? };
    Some(path.split_terminator('.').fold(object, view::Json::get).view())
}

impl Template {
    fn new(kind: &str, object: view::Object<'_>, template: view::PodTemplateSpec<'_>) -> Self {
        let annotations = template.meta().annotations();
        let policy = trial::policy(template.meta());
        let seconds = |field| Some(Duration::from_secs(object.spec().get(field).as_i64()?.try_into().ok()?));

        let terms = Terms {
            settle: policy.map(|policy| policy.settle),
            deadline: trial::deadline(template.meta()).or(seconds("progressDeadlineSeconds")),
            min_ready: seconds("minReadySeconds").unwrap_or_default(),
        };
        let trial = match policy {
            Some(_) => TrialAnnotation::On,
            None if annotations.contains_key(trial::TRIAL) => TrialAnnotation::Off,
            None => TrialAnnotation::Absent,
        };

        Self {
            uses: data::uses(template.spec()),
            images: annotations.get(IMAGES_ANNOTATION).map(str::to_owned),
            is_service: !matches!(kind, "Job" | "CronJob") && matches!(template.spec().restart_policy(), "" | "Always"),
            trial,
            terms,
            data_format: annotations.get(trial::DATA_FORMAT).and_then(|text| text.parse().ok()).unwrap_or(0),
        }
    }
}
