//! Finds the objects that a pod refers to.

use std::collections::BTreeSet;

use serde_json::Value;

use super::copies::CopyKind;
use super::json::{Name, items, name_of, text, uid_of};
use crate::token::TokenRequest;

/// An object that must be stored before a pod starts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reference {
    /// A ConfigMap or a Secret.
    Object(CopyKind, Name),
    /// A claim, and the uid of the pod. It is fetched for each pod, because it may have been replaced since the last.
    Claim(Name, String),
    Token(TokenRequest),
}

impl Reference {
    /// Returns the kind and the name of the stored copy.
    pub(super) fn copy(&self) -> (CopyKind, Name) {
        match self {
            Self::Object(kind, name) => (*kind, name.clone()),
            Self::Claim(name, _) => (CopyKind::Claim, name.clone()),
            Self::Token(request) => (CopyKind::Token, request.copy_name()),
        }
    }
}

/// Returns the references of a pod.
pub(super) fn references(pod: &Value) -> BTreeSet<Reference> {
    let (spec, (namespace, pod_name)) = (&pod["spec"], name_of(pod));
    let (mut all, mut tokens) = (BTreeSet::new(), Vec::new());
    let mut add = |kind: CopyKind, name: &Value| {
        if !text(name).is_empty() {
            let name = (namespace.clone(), text(name).to_owned());
            all.insert(match kind {
                CopyKind::Claim => Reference::Claim(name, uid_of(pod).to_owned()),
                _ => Reference::Object(kind, name),
            });
        }
    };
    for secret in items(&spec["imagePullSecrets"]) {
        add(CopyKind::Secret, &secret["name"]);
    }
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        for container in items(&spec[list]) {
            for source in items(&container["envFrom"]) {
                add(CopyKind::ConfigMap, &source["configMapRef"]["name"]);
                add(CopyKind::Secret, &source["secretRef"]["name"]);
            }
            for variable in items(&container["env"]) {
                add(CopyKind::ConfigMap, &variable["valueFrom"]["configMapKeyRef"]["name"]);
                add(CopyKind::Secret, &variable["valueFrom"]["secretKeyRef"]["name"]);
            }
        }
    }
    for volume in items(&spec["volumes"]) {
        add(CopyKind::ConfigMap, &volume["configMap"]["name"]);
        add(CopyKind::Secret, &volume["secret"]["secretName"]);
        add(CopyKind::Claim, &volume["persistentVolumeClaim"]["claimName"]);
        if volume["ephemeral"].is_object() {
            add(CopyKind::Claim, &Value::from(format!("{pod_name}-{}", text(&volume["name"]))));
        }
        for source in items(&volume["projected"]["sources"]) {
            add(CopyKind::ConfigMap, &source["configMap"]["name"]);
            add(CopyKind::Secret, &source["secret"]["name"]);
            if source["serviceAccountToken"].is_object() {
                tokens.push(Reference::Token(TokenRequest::new(pod, &source["serviceAccountToken"])));
            }
        }
    }
    all.extend(tokens);
    all
}
