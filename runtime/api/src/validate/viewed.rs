//! The kinds whose rules read views. The product never decodes them to their types in k8s-openapi, so the serde code
//! of those types is not linked. Their implementations of [`ObjectRules`] encode the object and apply the same rules.

use k8s_openapi::api::{autoscaling, coordination, core, networking, policy, rbac};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::errors::{Errors, FieldError, Path};
use super::objects::{self, ObjectRules, Report};
use super::{access, autoscaler, ingress, limit_range, quota, storage, update};
use crate::schema::Struct;
use crate::typed::{DecodeError, from_json, normalize};

/// The rules of one kind.
#[derive(Clone, Copy)]
struct Rules {
    schema: Struct,
    /// Checks the metadata on creation.
    metadata: fn(&ObjectMeta, &mut Errors),
    /// Checks the object on creation and on update.
    always: fn(&Value, &mut Errors),
    /// Compares the new object with the old one, in that order.
    update: fn(&Value, &Value, &mut Errors),
}

impl Rules {
    const fn new(schema: Struct, always: fn(&Value, &mut Errors)) -> Self {
        Self { schema, metadata: objects::validate_metadata, always, update: |_, _, _| {} }
    }

    const fn rbac(schema: Struct, always: fn(&Value, &mut Errors)) -> Self {
        Self { metadata: access::validate_metadata, ..Self::new(schema, always) }
    }

    const fn on_update(self, update: fn(&Value, &Value, &mut Errors)) -> Self {
        Self { update, ..self }
    }

    fn validate_new(self, metadata: &ObjectMeta, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors::default();
        (self.metadata)(metadata, &mut errors);
        (self.always)(object, &mut errors);
        errors.into_sorted()
    }

    fn validate(self, new: &Value, old: Option<&Value>) -> Result<Vec<FieldError>, DecodeError> {
        // A view would read a value of the wrong type as unset, and a conversion from annotations can produce one.
        let old = old.map(|old| normalize(self.schema, old)).transpose()?;
        let (new, _) = normalize(self.schema, new)?;
        let metadata = from_json(&new["metadata"])?;
        let Some((old, _)) = old else { return Ok(self.validate_new(&metadata, &new)) };

        let mut errors = Errors::default();
        update::object_meta(&from_json(&old["metadata"])?, &metadata, &Path::new("metadata"), &mut errors);
        (self.always)(&new, &mut errors);
        (self.update)(&new, &old, &mut errors);
        Ok(errors.into_sorted())
    }
}

fn encode(object: &impl serde::Serialize) -> Value {
    serde_json::to_value(object).unwrap_or_default()
}

// The adapters are `#[inline]`, so that they are compiled only in the crates that call them.
macro_rules! kinds {
    ($($kind:ty: $rules:expr,)*) => {$(
        impl ObjectRules for $kind {
            fn validate_json(new: &Value, old: Option<&Value>) -> Result<Vec<FieldError>, DecodeError> {
                $rules.validate(new, old)
            }

            #[inline]
            fn validate(&self) -> Vec<FieldError> {
                $rules.validate_new(&self.metadata, &encode(self))
            }

            fn object_meta(&self) -> &ObjectMeta {
                &self.metadata
            }

            #[inline]
            fn rules(&self, Report(errors): &mut Report<'_>) {
                ($rules.always)(&encode(self), errors);
            }

            #[inline]
            fn update_rules(&self, old: &Self, Report(errors): &mut Report<'_>) {
                ($rules.update)(&encode(self), &encode(old), errors);
            }
        }
    )*};
}

kinds! {
    autoscaling::v2::HorizontalPodAutoscaler: Rules::new(Struct::HORIZONTAL_POD_AUTOSCALER, autoscaler::validate),
    coordination::v1::Lease: Rules::new(Struct::LEASE, objects::lease),
    core::v1::Event: Rules::new(Struct::EVENT, objects::event),
    core::v1::LimitRange: Rules::new(Struct::LIMIT_RANGE, limit_range::validate),
    core::v1::Namespace: Rules::new(Struct::NAMESPACE, objects::namespace),
    core::v1::Node: Rules::new(Struct::NODE, objects::node),
    core::v1::ResourceQuota: Rules::new(Struct::RESOURCE_QUOTA, quota::validate).on_update(quota::same_scopes),
    core::v1::ServiceAccount: Rules::new(Struct::SERVICE_ACCOUNT, |_, _| {}),
    networking::v1::Ingress: Rules::new(Struct::INGRESS, ingress::validate),
    networking::v1::IngressClass: Rules::new(Struct::INGRESS_CLASS, ingress::class).on_update(ingress::same_controller),
    policy::v1::PodDisruptionBudget: Rules::new(Struct::POD_DISRUPTION_BUDGET, objects::budget),
    rbac::v1::ClusterRole: Rules::rbac(Struct::CLUSTER_ROLE, access::role),
    rbac::v1::ClusterRoleBinding:
        Rules::rbac(Struct::CLUSTER_ROLE_BINDING, access::binding).on_update(access::same_role),
    rbac::v1::Role: Rules::rbac(Struct::ROLE, access::role),
    rbac::v1::RoleBinding: Rules::rbac(Struct::ROLE_BINDING, access::binding).on_update(access::same_role),
    k8s_openapi::api::storage::v1::StorageClass:
        Rules::new(Struct::STORAGE_CLASS, storage::class).on_update(storage::class_update),
}
