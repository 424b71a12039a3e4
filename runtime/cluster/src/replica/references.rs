//! Finds the objects that a pod refers to.

use std::collections::BTreeSet;

use husk_api::{trial, view};
use serde_json::Value;

use super::copies::CopyKind;
use super::token::TokenRequest;
use crate::json::Name;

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
    let pod = view::Pod::new(pod);
    references_in(pod.meta(), pod.spec())
}

/// Returns the references of the pod with this metadata and spec.
pub(super) fn references_in(meta: view::ObjectMeta<'_>, spec: view::PodSpec<'_>) -> BTreeSet<Reference> {
    let mut all = BTreeSet::new();
    let mut add = |kind: CopyKind, name: &str| {
        if !name.is_empty() {
            let name = (meta.namespace().to_owned(), name.to_owned());
            all.insert(match kind {
                CopyKind::Claim => Reference::Claim(name, meta.uid().to_owned()),
                _ => Reference::Object(kind, name),
            });
        }
    };

    for secret in spec.image_pull_secrets() {
        add(CopyKind::Secret, secret.name());
    }
    trial::visit_configuration(spec, &mut |resource, name, _| {
        add(if resource == "secrets" { CopyKind::Secret } else { CopyKind::ConfigMap }, name);
    });

    let mut tokens = Vec::new();
    for volume in spec.volumes() {
        add(CopyKind::Claim, volume.persistent_volume_claim().claim_name());
        if volume.ephemeral().is_set() {
            add(CopyKind::Claim, &format!("{}-{}", meta.name(), volume.name()));
        }
        for source in volume.projected().sources() {
            let projection = source.service_account_token();
            if projection.is_set() {
                tokens.push(Reference::Token(TokenRequest::new(meta, spec.service_account_name(), projection)));
            }
        }
    }
    all.extend(tokens);
    all
}
