//! Validation of Ingresses and IngressClasses.

use core::net::IpAddr;

use serde_json::Value;

use super::errors::{Errors, Path};
use super::names;
use crate::view;

const NOT_AN_ADDRESS: &str = "must be a DNS name, not an IP address";
const WILDCARD: &str = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which \
    must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character (e.g. \
    '*.example.com', regex used for validation is \
    '\\*\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const HTTP_PATH: &str = "Invalid path (regex used for validation is '[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+')";
/// Maximum length of an IngressClass's `controller`.
const MAX_CONTROLLER_BYTES: usize = 250;

pub(super) fn validate(object: &Value, errors: &mut Errors) {
    let ingress = view::Ingress::new(object);
    let path = Path::new("spec");
    let spec = ingress.spec();
    let rules = spec.rules();

    match spec.default_backend().if_set() {
        Some(default) => backend(default, &path.child("defaultBackend"), errors),
        None => errors.invalid_if(rules.is_empty(), &path, "either `defaultBackend` or `rules` must be specified"),
    }
    for (index, item) in rules.enumerate() {
        rule(item, &path.child("rules").index(index), errors);
    }

    for (index, tls) in spec.tls().enumerate() {
        let path = path.child("tls").index(index);
        for (index, name) in tls.hosts().enumerate() {
            host(name, &path.child("hosts").index(index), errors);
        }
        if !tls.secret_name().is_empty() {
            errors.invalid_all(&path.child("secretName"), names::subdomain(tls.secret_name()));
        }
    }

    if let Some(class) = spec.ingress_class_name_opt() {
        errors.invalid_all(&path.child("ingressClassName"), names::subdomain(class));
    }
    status(ingress.status(), errors);
}

fn status(status: view::IngressStatus<'_>, errors: &mut Errors) {
    let points = status.load_balancer().ingress();
    for (index, point) in points.enumerate() {
        let path = Path::new("status.loadBalancer.ingress").index(index);
        if !point.ip().is_empty() {
            errors.invalid_all(&path.child("ip"), names::ip(point.ip()));
        }

        let name = point.hostname();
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

fn rule(rule: view::IngressRule<'_>, path: &Path, errors: &mut Errors) {
    let name = rule.host();
    if !name.is_empty() {
        errors.invalid_if(name.parse::<IpAddr>().is_ok(), &path.child("host"), NOT_AN_ADDRESS);
        host(name, &path.child("host"), errors);
    }

    let Some(http) = rule.http().if_set() else { return };
    let path = path.child("http.paths");
    if http.paths().is_empty() {
        errors.required(&path, "");
    }
    for (index, item) in http.paths().enumerate() {
        http_path(item, &path.index(index), errors);
    }
}

fn http_path(item: view::HTTPIngressPath<'_>, path: &Path, errors: &mut Errors) {
    const ABSOLUTE: &str = "must be an absolute path";

    let value = item.path();
    let field = path.child("path");
    match item.path_type() {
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

    backend(item.backend(), &path.child("backend"), errors);
}

fn backend(backend: view::IngressBackend<'_>, path: &Path, errors: &mut Errors) {
    match (backend.resource().if_set(), backend.service().if_set()) {
        (Some(_), Some(_)) => errors.invalid(path, "cannot set both resource and service backends"),
        (Some(it), None) => reference(it.api_group_opt(), it.kind(), it.name(), &path.child("resource"), errors),
        (None, Some(service)) => service_backend(service, path, errors),
        (None, None) => errors.invalid(path, "resource or service backend is required"),
    }
}

fn service_backend(service: view::IngressServiceBackend<'_>, path: &Path, errors: &mut Errors) {
    match service.name() {
        "" => errors.required(&path.child("service.name"), ""),
        name => errors.invalid_all(&path.child("service.name"), names::label(name)),
    }

    match (service.port().name(), service.port().number().unwrap_or(0)) {
        ("", 0) => errors.required(path, "port name or number is required"),
        ("", number) => errors.in_range(number, 1, 65535, &path.child("service.port.number")),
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

pub(super) fn class(object: &Value, errors: &mut Errors) {
    let class = view::IngressClass::new(object);
    controller_name(class.spec().controller(), MAX_CONTROLLER_BYTES, &Path::new("spec.controller"), errors);
    if let Some(value) = class.spec().parameters().if_set() {
        parameters(value, &Path::new("spec.parameters"), errors);
    }
}

pub(super) fn same_controller(new: &Value, old: &Value, errors: &mut Errors) {
    let [new, old] = [new, old].map(|class| view::IngressClass::new(class).spec().controller());
    errors.invalid_if(new != old, &Path::new("spec.controller"), "field is immutable");
}

pub(super) fn controller_name(name: &str, max_bytes: usize, path: &Path, errors: &mut Errors) {
    if name.is_empty() {
        return errors.required(path, "");
    }
    if name.len() > max_bytes {
        errors.too_long(path, max_bytes);
    }

    let Some((domain, rest)) = name.split_once('/').filter(|(domain, rest)| !domain.is_empty() && !rest.is_empty())
    else {
        return errors.invalid(path, "must be a domain-prefixed path (such as \"acme.io/foo\")");
    };
    errors.invalid_all(path, names::subdomain(domain));
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&byte);
    errors.invalid_if(!rest.bytes().all(is_allowed), path, HTTP_PATH);
}

fn parameters(value: view::IngressClassParametersReference<'_>, path: &Path, errors: &mut Errors) {
    reference(value.api_group_opt(), value.kind(), value.name(), path, errors);

    let field = path.child("namespace");
    match (value.scope(), value.namespace_opt()) {
        ("Namespace", None) => errors.required(&field, "`parameters.scope` is set to 'Namespace'"),
        ("Namespace", Some(namespace)) => errors.invalid_all(&field, names::label(namespace)),
        ("Cluster", Some(_)) => errors.forbidden(&field, "`parameters.scope` is set to 'Cluster'"),
        ("Cluster", None) => {}
        _ => errors.not_supported(&path.child("scope"), &["Cluster", "Namespace"]),
    }
}
