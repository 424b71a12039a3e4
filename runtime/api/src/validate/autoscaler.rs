//! Validation of HorizontalPodAutoscalers.

use serde_json::Value;

use super::errors::{Errors, Path};
use super::ingress::path_segment;
use super::names;
use super::resources::container_resource_name;
use crate::view;

const SOURCE_TYPES: [&str; 5] = ["ContainerResource", "External", "Object", "Pods", "Resource"];
const MAX_WINDOW_SECONDS: i64 = 3600;
const MAX_PERIOD_SECONDS: i64 = 1800;

pub(super) fn validate(object: &Value, errors: &mut Errors) {
    let autoscaler = view::HorizontalPodAutoscaler::new(object);
    let spec = autoscaler.spec();
    let path = Path::new("spec");
    let min = spec.min_replicas().unwrap_or(1);
    errors.invalid_if(min < 1, &path.child("minReplicas"), "must be greater than or equal to 1");

    let max = spec.max_replicas().unwrap_or(0);
    let field = path.child("maxReplicas");
    if max == 0 {
        errors.required(&field, "must be set and greater than 0");
    }
    errors.invalid_if(max < 0, &field, "must be greater than or equal to 1");
    errors.invalid_if(max < min, &field, "must be greater than or equal to `minReplicas`");

    let target = spec.scale_target_ref();
    let field = path.child("scaleTargetRef");
    reference(target, &field, errors);
    let has_group = target.api_version().find('/').is_some_and(|slash| slash > 0);
    let lacks_group = !has_group && target.kind() != "ReplicationController";
    errors.invalid_if(lacks_group, &field.child("apiVersion"), "apiVersion must specify API group");

    for (index, item) in spec.metrics().enumerate() {
        metric(item, &path.child("metrics").index(index), errors);
    }
    let works_without_pods = spec.metrics().any(|metric| matches!(metric.type_(), "Object" | "External"));
    let rule = "must specify at least one Object or External metric to support scaling to zero replicas";
    errors.forbidden_if(min == 0 && !works_without_pods, &path.child("metrics"), rule);

    for (field, rules) in [("scaleUp", spec.behavior().scale_up()), ("scaleDown", spec.behavior().scale_down())] {
        if rules.is_set() {
            scaling_rules(rules, &path.child("behavior").child(field), errors);
        }
    }

    let status = autoscaler.status();
    errors.not_negative(status.current_replicas().unwrap_or(0), &Path::new("status.currentReplicas"));
    errors.not_negative(status.desired_replicas().unwrap_or(0), &Path::new("status.desiredReplicas"));
}

fn reference(reference: view::CrossVersionObjectReference<'_>, path: &Path, errors: &mut Errors) {
    path_segment(reference.kind(), &path.child("kind"), "", errors);
    path_segment(reference.name(), &path.child("name"), "", errors);

    let version = reference.api_version();
    if version.matches('/').count() > 1 {
        errors.invalid(&path.child("apiVersion"), format!("unexpected GroupVersion string: {version}"));
    }
}

fn metric(metric: view::MetricSpec<'_>, path: &Path, errors: &mut Errors) {
    if metric.type_().is_empty() {
        errors.required(&path.child("type"), "must specify a metric source type");
    }
    errors.one_of(metric.type_(), &path.child("type"), &SOURCE_TYPES);
    first_source(metric, path, errors);

    let sources = [
        ("Object", "object", metric.object().is_set()),
        ("External", "external", metric.external().is_set()),
        ("Pods", "pods", metric.pods().is_set()),
        ("Resource", "resource", metric.resource().is_set()),
        ("ContainerResource", "containerResource", metric.container_resource().is_set()),
    ];
    let has_several = sources.iter().filter(|(_, _, is_set)| *is_set).count() > 1;
    for (kind, field, is_set) in sources {
        let is_selected = kind == metric.type_();
        if is_selected && !is_set {
            errors.required(&path.child(field), "must populate information for the given metric source");
        }
        let is_surplus = is_set && !is_selected && has_several;
        errors.forbidden_if(is_surplus, &path.child(field), "must populate the given metric source only");
    }
}

/// Validates the first source that a metric has. As upstream, any further one is only reported as surplus.
fn first_source(metric: view::MetricSpec<'_>, path: &Path, errors: &mut Errors) {
    const RESOURCE_NAME: &str = "must specify a resource name";

    if let Some(source) = metric.object().if_set() {
        let path = path.child("object");
        reference(source.described_object(), &path.child("describedObject"), errors);
        named_metric(source.metric(), source.target(), &path, errors);
        if !source.target().value().is_set() && !source.target().average_value().is_set() {
            errors.required(&path.child("target.averageValue"), "must set either a target value or averageValue");
        }
    } else if let Some(source) = metric.external().if_set() {
        let path = path.child("external");
        named_metric(source.metric(), source.target(), &path, errors);
        match (source.target().value().as_str(), source.target().average_value().as_str()) {
            (None, None) => errors.required(
                &path.child("target.averageValue"),
                "must set either a target value for metric or a per-pod target",
            ),
            (Some(_), Some(_)) => errors.forbidden(
                &path.child("target.value"),
                "may not set both a target value for metric and a per-pod target",
            ),
            _ => {}
        }
    } else if let Some(source) = metric.pods().if_set() {
        let path = path.child("pods");
        named_metric(source.metric(), source.target(), &path, errors);
        if !source.target().average_value().is_set() {
            errors.required(&path.child("target.averageValue"), "must specify a positive target averageValue");
        }
    } else if let Some(source) = metric.resource().if_set() {
        errors.required_text(Some(source.name()), &path.child("resource.name"), RESOURCE_NAME);
        resource_target(source.target(), &path.child("resource.target"), errors);
    } else if let Some(source) = metric.container_resource().if_set() {
        let path = path.child("containerResource");
        match source.name() {
            "" => errors.required(&path.child("name"), RESOURCE_NAME),
            name => container_resource_name(name, &path.child("name"), errors),
        }
        match source.container() {
            "" => errors.required(&path.child("container"), "must specify a container"),
            name => errors.invalid_all(&path.child("container"), names::label(name)),
        }
        resource_target(source.target(), &path.child("target"), errors);
    }
}

fn named_metric(metric: view::MetricIdentifier<'_>, value: view::MetricTarget<'_>, path: &Path, errors: &mut Errors) {
    path_segment(metric.name(), &path.child("metric.name"), "must specify a metric name", errors);
    target(value, &path.child("target"), errors);
}

fn resource_target(value: view::MetricTarget<'_>, path: &Path, errors: &mut Errors) {
    target(value, path, errors);
    match (value.average_utilization(), value.average_value().as_str()) {
        (None, None) => errors
            .required(&path.child("averageUtilization"), "must set either a target raw value or a target utilization"),
        (Some(_), Some(_)) => errors
            .forbidden(&path.child("averageValue"), "may not set both a target raw value and a target utilization"),
        _ => {}
    }
}

fn target(target: view::MetricTarget<'_>, path: &Path, errors: &mut Errors) {
    errors.required_text(Some(target.type_()), &path.child("type"), "must specify a metric target type");
    let is_known = matches!(target.type_(), "Utilization" | "Value" | "AverageValue");
    errors.invalid_if(!is_known, &path.child("type"), "must be either Utilization, Value, or AverageValue");

    for (field, value) in [("value", target.value()), ("averageValue", target.average_value())] {
        let is_positive = !value.is_set() || value.quantity().is_some_and(|value| value.signum() > 0);
        errors.invalid_if(!is_positive, &path.child(field), "must be positive");
    }
    let utilization = target.average_utilization().unwrap_or(1);
    errors.invalid_if(utilization < 1, &path.child("averageUtilization"), "must be greater than 0");
}

fn scaling_rules(rules: view::HPAScalingRules<'_>, path: &Path, errors: &mut Errors) {
    const POSITIVE: &str = "must be greater than zero";

    let window = rules.stabilization_window_seconds().unwrap_or(0);
    let field = path.child("stabilizationWindowSeconds");
    errors.invalid_if(window < 0, &field, "must be greater than or equal to zero");
    at_most(window, MAX_WINDOW_SECONDS, &field, errors);

    if let Some(policy) = rules.select_policy_opt() {
        errors.one_of(policy, &path.child("selectPolicy"), &["Disabled", "Max", "Min"]);
    }
    errors.not_negative(rules.tolerance().quantity().unwrap_or_default().signum().into(), &path.child("tolerance"));

    let policies = rules.policies();
    if policies.is_empty() {
        errors.required(&path.child("policies"), "must specify at least one Policy");
    }
    for (index, policy) in policies.enumerate() {
        let path = path.child("policies").index(index);
        errors.one_of(policy.type_(), &path.child("type"), &["Percent", "Pods"]);
        errors.invalid_if(policy.value().unwrap_or(0) <= 0, &path.child("value"), POSITIVE);

        let period = policy.period_seconds().unwrap_or(0);
        errors.invalid_if(period <= 0, &path.child("periodSeconds"), POSITIVE);
        at_most(period, MAX_PERIOD_SECONDS, &path.child("periodSeconds"), errors);
    }
}

fn at_most(value: i64, max: i64, path: &Path, errors: &mut Errors) {
    if value > max {
        errors.invalid(path, format!("must be less than or equal to {max}"));
    }
}
