//! Typed views of the objects that access control reads. A view borrows the JSON, so nothing is decoded or copied.
//!
//! A missing field reads as empty, so a misspelt key would disable a check. Each key is therefore written only here, and
//! a test compares it with upstream's schema.

use husk_api::internal::json::{items, text};
use serde_json::Value;

/// The items of a JSON array, each read as a `T`.
pub(crate) type List<'a, T> = std::iter::Map<std::slice::Iter<'a, Value>, fn(&'a Value) -> T>;

/// A type that can be read from any JSON value.
trait Read<'a> {
    fn read(value: &'a Value) -> Self;
}

impl<'a, T: Read<'a>> Read<'a> for List<'a, T> {
    fn read(value: &'a Value) -> Self {
        items(value).iter().map(T::read as fn(&'a Value) -> T)
    }
}

macro_rules! scalars {
    ($($type:ty: $read:expr,)*) => {$(
        impl<'a> Read<'a> for $type {
            fn read(value: &'a Value) -> Self {
                $read(value)
            }
        }
    )*};
}

scalars! {
    &'a Value: std::convert::identity,
    &'a str: text,
    Option<&'a str>: Value::as_str,
    Option<bool>: Value::as_bool,
    Option<i64>: Value::as_i64,
}

/// Defines views as `View of UpstreamType { method: "key" => Type }`.
macro_rules! views {
    ($($view:ident of $upstream:ty { $($method:ident: $key:literal => $type:ty,)* })*) => {
        $(
            #[derive(Clone, Copy)]
            pub(crate) struct $view<'a>(pub(crate) &'a Value);

            impl<'a> Read<'a> for $view<'a> {
                fn read(value: &'a Value) -> Self {
                    Self(value)
                }
            }

            impl<'a> $view<'a> {
                $(pub(crate) fn $method(self) -> $type {
                    Read::read(&self.0[$key])
                })*
            }
        )*

        #[test]
        fn keys_exist_upstream() {
            use k8s_openapi::api::{core::v1, rbac::v1 as rbac};
            use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;

            $(
                let object = serde_json::json!({ "misspelt": null, $($key: null,)* });
                let (_, unknown) = husk_api::from_json_and_unknown::<$upstream>(&object).expect(stringify!($view));
                assert_eq!(unknown, ["misspelt"], stringify!($view));
            )*
        }
    };
}

views! {
    Object of v1::Namespace {
        metadata: "metadata" => Metadata<'a>,
    }
    Metadata of meta::ObjectMeta {
        name: "name" => &'a str,
        namespace: "namespace" => &'a str,
        uid: "uid" => &'a str,
        labels: "labels" => &'a Value,
        annotations: "annotations" => &'a Value,
        deletion_timestamp: "deletionTimestamp" => Option<&'a str>,
        deletion_grace_period_seconds: "deletionGracePeriodSeconds" => Option<i64>,
    }

    Pod of v1::PodTemplateSpec {
        metadata: "metadata" => Metadata<'a>,
        spec: "spec" => PodSpec<'a>,
    }
    PodSpec of v1::PodSpec {
        init_containers: "initContainers" => List<'a, Container<'a>>,
        containers: "containers" => List<'a, Container<'a>>,
        ephemeral_containers: "ephemeralContainers" => List<'a, Container<'a>>,
        volumes: "volumes" => List<'a, Volume<'a>>,
        security_context: "securityContext" => PodSecurityContext<'a>,
        host_network: "hostNetwork" => Option<bool>,
        host_pid: "hostPID" => Option<bool>,
        host_ipc: "hostIPC" => Option<bool>,
        host_users: "hostUsers" => Option<bool>,
    }
    Volume of v1::Volume {
        name: "name" => &'a str,
        host_path: "hostPath" => &'a Value,
        image: "image" => ImageVolume<'a>,
    }
    ImageVolume of v1::ImageVolumeSource {
        reference: "reference" => &'a str,
    }
    Container of v1::Container {
        name: "name" => &'a str,
        image: "image" => &'a str,
        ports: "ports" => List<'a, Port<'a>>,
        security_context: "securityContext" => SecurityContext<'a>,
        liveness_probe: "livenessProbe" => Handler<'a>,
        readiness_probe: "readinessProbe" => Handler<'a>,
        startup_probe: "startupProbe" => Handler<'a>,
        lifecycle: "lifecycle" => Lifecycle<'a>,
    }
    Port of v1::ContainerPort {
        host_port: "hostPort" => Option<i64>,
    }
    Lifecycle of v1::Lifecycle {
        post_start: "postStart" => Handler<'a>,
        pre_stop: "preStop" => Handler<'a>,
    }
    Handler of v1::Probe {
        http_get: "httpGet" => Action<'a>,
        tcp_socket: "tcpSocket" => Action<'a>,
    }
    Action of v1::TCPSocketAction {
        host: "host" => &'a str,
    }
    PodSecurityContext of v1::PodSecurityContext {
        sysctls: "sysctls" => List<'a, Sysctl<'a>>,
    }
    Sysctl of v1::Sysctl {
        name: "name" => &'a str,
    }
    SecurityContext of v1::SecurityContext {
        allow_privilege_escalation: "allowPrivilegeEscalation" => Option<bool>,
        app_armor_profile: "appArmorProfile" => Profile<'a>,
        capabilities: "capabilities" => Capabilities<'a>,
        privileged: "privileged" => Option<bool>,
        proc_mount: "procMount" => Option<&'a str>,
        run_as_non_root: "runAsNonRoot" => Option<bool>,
        run_as_user: "runAsUser" => Option<i64>,
        se_linux_options: "seLinuxOptions" => SeLinuxOptions<'a>,
        seccomp_profile: "seccompProfile" => Profile<'a>,
        windows_options: "windowsOptions" => WindowsOptions<'a>,
    }
    Capabilities of v1::Capabilities {
        added: "add" => List<'a, &'a str>,
        dropped: "drop" => List<'a, &'a str>,
    }
    Profile of v1::SeccompProfile {
        kind: "type" => Option<&'a str>,
    }
    SeLinuxOptions of v1::SELinuxOptions {
        kind: "type" => &'a str,
        user: "user" => &'a str,
        role: "role" => &'a str,
    }
    WindowsOptions of v1::WindowsSecurityContextOptions {
        host_process: "hostProcess" => Option<bool>,
    }

    Role of rbac::ClusterRole {
        rules: "rules" => List<'a, PolicyRule<'a>>,
        aggregation_rule: "aggregationRule" => AggregationRule<'a>,
    }
    AggregationRule of rbac::AggregationRule {
        selectors: "clusterRoleSelectors" => List<'a, &'a Value>,
    }
    PolicyRule of rbac::PolicyRule {
        verbs: "verbs" => List<'a, &'a str>,
        api_groups: "apiGroups" => List<'a, &'a str>,
        resources: "resources" => List<'a, &'a str>,
        resource_names: "resourceNames" => List<'a, &'a str>,
        non_resource_urls: "nonResourceURLs" => List<'a, &'a str>,
    }
    Binding of rbac::RoleBinding {
        subjects: "subjects" => List<'a, Reference<'a>>,
        role_ref: "roleRef" => Reference<'a>,
    }
    Reference of rbac::Subject {
        kind: "kind" => &'a str,
        name: "name" => &'a str,
        namespace: "namespace" => &'a str,
    }
}

impl<'a> PodSecurityContext<'a> {
    /// Returns the fields that containers inherit.
    pub(crate) fn inherited(self) -> SecurityContext<'a> {
        SecurityContext(self.0)
    }
}

impl Role<'_> {
    /// Returns whether the role collects the rules of others.
    pub(crate) fn is_aggregate(self) -> bool {
        !self.aggregation_rule().0.is_null()
    }
}
