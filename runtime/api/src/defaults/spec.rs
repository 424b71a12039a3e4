//! The defaults that pods and pod templates share. As upstream, each type has its own, wherever it occurs.

use serde_json::{Map, Value, json};

use crate::amount;
use crate::image_tag::has_latest_tag;
use crate::json::{items_mut, text};
use crate::schema::{Item, Struct};

/// Default mode of files projected from API objects: rw-r--r--.
const FILE_MODE: i32 = 0o644;

/// Applies the defaults to a value of the type `schema`, or to a list of such values, and to everything in it.
pub(super) fn apply(schema: Struct, value: &mut Value) {
    items_mut(Some(&mut *value)).iter_mut().for_each(|item| apply(schema, item));
    let Value::Object(fields) = value else { return };

    for (name, child) in fields.iter_mut().filter(|(_, child)| child.is_object() || child.is_array()) {
        if let Some(Item::Struct(schema)) = schema.served_field(name).map(|field| field.item) {
            apply(schema, child);
        }
    }
    Fields(fields).fill(schema);
}

/// The fields of one object.
pub(super) struct Fields<'a>(pub(super) &'a mut Map<String, Value>);

impl Fields<'_> {
    fn fill(&mut self, schema: Struct) {
        match schema {
            Struct::POD_SPEC => self
                .if_zero("dnsPolicy", "ClusterFirst")
                .if_zero("restartPolicy", "Always")
                .if_zero("schedulerName", "default-scheduler")
                .if_unset("terminationGracePeriodSeconds", 30)
                .if_unset("securityContext", json!({}))
                .round("overhead"),
            Struct::CONTAINER | Struct::EPHEMERAL_CONTAINER => self
                .pull_policy("imagePullPolicy", "image")
                .if_zero("terminationMessagePath", "/dev/termination-log")
                .if_zero("terminationMessagePolicy", "File"),
            Struct::CONTAINER_PORT => self.if_zero("protocol", "TCP"),
            Struct::OBJECT_FIELD_SELECTOR => self.if_zero("apiVersion", "v1"),
            Struct::RESOURCE_FIELD_SELECTOR => self.if_unset("divisor", "0").canonicalize("divisor"),
            Struct::FILE_KEY_SELECTOR => self.if_unset("optional", false),
            Struct::RESOURCE_REQUIREMENTS | Struct::VOLUME_RESOURCE_REQUIREMENTS => {
                self.round("limits").round("requests")
            }
            Struct::PROBE => self
                .if_zero("timeoutSeconds", 1)
                .if_zero("periodSeconds", 10)
                .if_zero("successThreshold", 1)
                .if_zero("failureThreshold", 3),
            Struct::HTTP_GET_ACTION => self.if_zero("path", "/").if_zero("scheme", "HTTP"),
            Struct::GRPC_ACTION => self.if_unset("service", ""),

            Struct::VOLUME if self.0.iter().all(|(name, source)| name == "name" || source.is_null()) => {
                self.if_unset("emptyDir", json!({}))
            }
            Struct::EMPTY_DIR_VOLUME_SOURCE => self.canonicalize("sizeLimit"),
            Struct::HOST_PATH_VOLUME_SOURCE => self.if_unset("type", ""),
            Struct::CONFIG_MAP_VOLUME_SOURCE
            | Struct::SECRET_VOLUME_SOURCE
            | Struct::DOWNWARD_API_VOLUME_SOURCE
            | Struct::PROJECTED_VOLUME_SOURCE => self.if_unset("defaultMode", FILE_MODE),
            Struct::SERVICE_ACCOUNT_TOKEN_PROJECTION => self.if_unset("expirationSeconds", 3600),
            Struct::IMAGE_VOLUME_SOURCE => self.pull_policy("pullPolicy", "reference"),
            Struct::PERSISTENT_VOLUME_CLAIM_SPEC => self.if_unset("volumeMode", "Filesystem"),
            Struct::ISCSI_VOLUME_SOURCE => self.if_zero("iscsiInterface", "default"),
            Struct::RBD_VOLUME_SOURCE => {
                self.if_zero("pool", "rbd").if_zero("user", "admin").if_zero("keyring", "/etc/ceph/keyring")
            }
            Struct::AZURE_DISK_VOLUME_SOURCE => self
                .if_unset("cachingMode", "ReadWrite")
                .if_unset("kind", "Shared")
                .if_unset("fsType", "ext4")
                .if_unset("readOnly", false),
            Struct::SCALE_IO_VOLUME_SOURCE => self.if_zero("storageMode", "ThinProvisioned").if_zero("fsType", "xfs"),
            _ => self,
        };
    }

    /// Sets a field that is missing or null.
    pub(super) fn if_unset(&mut self, name: &str, default: impl Into<Value>) -> &mut Self {
        if self.0.get(name).is_none_or(Value::is_null) {
            self.0.insert(name.into(), default.into());
        }
        self
    }

    /// Sets a field that is unset, 0 or an empty string.
    pub(super) fn if_zero(&mut self, name: &str, default: impl Into<Value>) -> &mut Self {
        if self.0.get(name).is_some_and(|value| value == "" || value == 0) {
            self.0.remove(name);
        }
        self.if_unset(name, default)
    }

    fn pull_policy(&mut self, name: &str, image: &str) -> &mut Self {
        let is_latest = has_latest_tag(self.0.get(image).map_or("", text));
        self.if_zero(name, if is_latest { "Always" } else { "IfNotPresent" })
    }

    /// Rewrites a valid quantity in canonical form.
    fn canonicalize(&mut self, name: &str) -> &mut Self {
        if let Some(amount) = self.0.get(name).map(text).and_then(amount::parse) {
            self.0.insert(name.into(), amount.to_string().into());
        }
        self
    }

    /// Rounds the valid quantities of a map up to milli-units.
    fn round(&mut self, name: &str) -> &mut Self {
        for (_, written) in self.0.get_mut(name).and_then(Value::as_object_mut).into_iter().flatten() {
            if let Some(amount) = amount::parse(text(written)) {
                *written = amount.in_milli().to_string().into();
            }
        }
        self
    }
}
