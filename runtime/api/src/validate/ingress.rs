//! Validation of Ingresses and IngressClasses.

use core::net::IpAddr;

use k8s_openapi::api::networking::v1::{
    HTTPIngressPath, Ingress, IngressBackend, IngressClass, IngressClassParametersReference, IngressRule,
    IngressServiceBackend, IngressStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::errors::{Errors, Path};
use super::objects::{ObjectRules, Report};
use super::pod::text;
use super::{addresses, names};

const NOT_AN_ADDRESS: &str = "must be a DNS name, not an IP address";
const WILDCARD: &str = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which \
    must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character (e.g. \
    '*.example.com', regex used for validation is \
    '\\*\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const HTTP_PATH: &str = "Invalid path (regex used for validation is '[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+')";
/// Maximum length of an IngressClass's `controller`.
const MAX_CONTROLLER_BYTES: usize = 250;

impl ObjectRules for Ingress {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        let path = Path::new("spec");
        let empty = Default::default();
        let spec = self.spec.as_ref().unwrap_or(&empty);
        let rules = spec.rules.as_deref().unwrap_or_default();

        match &spec.default_backend {
            Some(default) => backend(default, &path.child("defaultBackend"), errors),
            None => errors.invalid_if(rules.is_empty(), &path, "either `defaultBackend` or `rules` must be specified"),
        }
        for (index, item) in rules.iter().enumerate() {
            rule(item, &path.child("rules").index(index), errors);
        }

        for (index, tls) in spec.tls.iter().flatten().enumerate() {
            let path = path.child("tls").index(index);
            for (index, name) in tls.hosts.iter().flatten().enumerate() {
                host(name, &path.child("hosts").index(index), errors);
            }
            if !text(&tls.secret_name).is_empty() {
                errors.invalid_all(&path.child("secretName"), names::subdomain(text(&tls.secret_name)));
            }
        }

        if let Some(class) = &spec.ingress_class_name {
            errors.invalid_all(&path.child("ingressClassName"), names::subdomain(class));
        }
        self.status.iter().for_each(|value| status(value, errors));
    }
}

fn status(status: &IngressStatus, errors: &mut Errors) {
    let points = status.load_balancer.iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    for (index, point) in points.enumerate() {
        let path = Path::new("status.loadBalancer.ingress").index(index);
        if !text(&point.ip).is_empty() {
            errors.invalid_all(&path.child("ip"), names::ip(text(&point.ip)));
        }

        let name = text(&point.hostname);
        if !name.is_empty() {
            errors.invalid_all(&path.child("hostname"), names::subdomain(name));
            errors.invalid_if(name.parse::<IpAddr>().is_ok(), &path.child("hostname"), NOT_AN_ADDRESS);
        }
    }
}

fn host(name: &str, path: &Path, errors: &mut Errors) {
    if name.contains('*') {
        let is_valid = name.strip_prefix("*.").is_some_and(|domain| names::subdomain(domain).is_empty());
        errors.invalid_if(!is_valid, path, WILDCARD);
    } else {
        errors.invalid_all(path, names::subdomain(name));
    }
}

fn rule(rule: &IngressRule, path: &Path, errors: &mut Errors) {
    let name = text(&rule.host);
    if !name.is_empty() {
        errors.invalid_if(name.parse::<IpAddr>().is_ok(), &path.child("host"), NOT_AN_ADDRESS);
        host(name, &path.child("host"), errors);
    }

    let Some(http) = &rule.http else { return };
    let path = path.child("http.paths");
    if http.paths.is_empty() {
        errors.required(&path, "");
    }
    for (index, item) in http.paths.iter().enumerate() {
        http_path(item, &path.index(index), errors);
    }
}

fn http_path(item: &HTTPIngressPath, path: &Path, errors: &mut Errors) {
    const ABSOLUTE: &str = "must be an absolute path";

    let value = text(&item.path);
    let field = path.child("path");
    match item.path_type.as_str() {
        "" => return errors.required(&path.child("pathType"), "pathType must be specified"),
        "Exact" | "Prefix" => {
            errors.invalid_if(!value.starts_with('/'), &field, ABSOLUTE);
            for part in ["//", "/./", "/../", "%2f", "%2F"].into_iter().filter(|part| value.contains(part)) {
                errors.invalid(&field, format!("must not contain '{part}'"));
            }
            for end in ["/..", "/."].into_iter().filter(|end| value.ends_with(end)) {
                errors.invalid(&field, format!("cannot end with '{end}'"));
            }
        }
        "ImplementationSpecific" => errors.invalid_if(!value.is_empty() && !value.starts_with('/'), &field, ABSOLUTE),
        _ => errors.not_supported(&path.child("pathType"), &["Exact", "ImplementationSpecific", "Prefix"]),
    }

    backend(&item.backend, &path.child("backend"), errors);
}

fn backend(backend: &IngressBackend, path: &Path, errors: &mut Errors) {
    match (&backend.resource, &backend.service) {
        (Some(_), Some(_)) => errors.invalid(path, "cannot set both resource and service backends"),
        (Some(it), None) => reference(it.api_group.as_deref(), &it.kind, &it.name, &path.child("resource"), errors),
        (None, Some(service)) => service_backend(service, path, errors),
        (None, None) => errors.invalid(path, "resource or service backend is required"),
    }
}

fn service_backend(service: &IngressServiceBackend, path: &Path, errors: &mut Errors) {
    match service.name.as_str() {
        "" => errors.required(&path.child("service.name"), ""),
        name => errors.invalid_all(&path.child("service.name"), names::label(name)),
    }

    match service.port.as_ref().map_or(("", 0), |port| (text(&port.name), port.number.unwrap_or(0))) {
        ("", 0) => errors.required(path, "port name or number is required"),
        ("", number) => addresses::port_number(number, &path.child("service.port.number"), errors),
        (name, 0) => errors.invalid_all(&path.child("service.port.name"), names::port(name)),
        _ => errors.invalid(path, "cannot set both port name & port number"),
    }
}

fn reference(group: Option<&str>, kind: &str, name: &str, path: &Path, errors: &mut Errors) {
    errors.invalid_all(&path.child("apiGroup"), group.map(names::subdomain).unwrap_or_default());
    path_segment(kind, &path.child("kind"), "", errors);
    path_segment(name, &path.child("name"), "", errors);
}

/// Checks that a name is set and can be a segment of a URL's path. `required` is the detail for a missing name.
pub(super) fn path_segment(name: &str, path: &Path, required: &str, errors: &mut Errors) {
    match name {
        "" => errors.required(path, required),
        "." | ".." => errors.invalid(path, format!("may not be '{name}'")),
        _ => {
            for character in ['/', '%'].into_iter().filter(|character| name.contains(*character)) {
                errors.invalid(path, format!("may not contain '{character}'"));
            }
        }
    }
}

impl ObjectRules for IngressClass {
    fn object_meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn rules(&self, Report(errors): &mut Report<'_>) {
        controller_name(controller(self), &Path::new("spec.controller"), errors);
        if let Some(value) = self.spec.as_ref().and_then(|spec| spec.parameters.as_ref()) {
            parameters(value, &Path::new("spec.parameters"), errors);
        }
    }

    fn update_rules(&self, old: &Self, Report(errors): &mut Report<'_>) {
        errors.invalid_if(controller(self) != controller(old), &Path::new("spec.controller"), "field is immutable");
    }
}

fn controller(class: &IngressClass) -> &str {
    class.spec.as_ref().map_or("", |spec| text(&spec.controller))
}

fn controller_name(name: &str, path: &Path, errors: &mut Errors) {
    if name.is_empty() {
        return errors.required(path, "");
    }
    if name.len() > MAX_CONTROLLER_BYTES {
        errors.too_long(path, MAX_CONTROLLER_BYTES);
    }

    let Some((domain, rest)) = name.split_once('/').filter(|(domain, rest)| !domain.is_empty() && !rest.is_empty())
    else {
        return errors.invalid(path, "must be a domain-prefixed path (such as \"acme.io/foo\")");
    };
    errors.invalid_all(path, names::subdomain(domain));
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&byte);
    errors.invalid_if(!rest.bytes().all(is_allowed), path, HTTP_PATH);
}

fn parameters(value: &IngressClassParametersReference, path: &Path, errors: &mut Errors) {
    reference(value.api_group.as_deref(), &value.kind, &value.name, path, errors);

    let field = path.child("namespace");
    match (text(&value.scope), &value.namespace) {
        ("Namespace", None) => errors.required(&field, "`parameters.scope` is set to 'Namespace'"),
        ("Namespace", Some(namespace)) => errors.invalid_all(&field, names::label(namespace)),
        ("Cluster", Some(_)) => errors.forbidden(&field, "`parameters.scope` is set to 'Cluster'"),
        ("Cluster", None) => {}
        _ => errors.not_supported(&path.child("scope"), &["Cluster", "Namespace"]),
    }
}
