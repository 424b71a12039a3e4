//! The one form of a stored API object: a small header, and the shared JSON of its body and its status.

mod canonical;
mod header;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io::Write as _;
use std::sync::Arc;

use serde_json::Value;

use self::canonical::is_canonical;
use self::header::{Header, Member};
use super::deep_json::{self, MAX_READABLE_DEPTH};
use super::view::{Encoded, Json, List, Map, ObjectMeta, OwnerReference, PodSpec, PodStatus};

/// Maximum number of bytes that the resource version and the key of the status add to an object's parts.
const SPLICED_BYTES: usize = 64;

/// One version of an API object. Clones share its bytes, and versions that differ only in the status share the body.
#[derive(Clone)]
pub struct Object {
    revision: u64,
    body: Arc<Body>,
    /// The status, if it is kept apart. It replaces any status in the body.
    status: Option<Arc<Encoded<'static>>>,
}

struct Body {
    header: Header,
    json: Encoded<'static>,
    /// The source of the whole object, if this is a summary.
    loader: Option<Loader>,
}

/// A function that reads a whole object from the disk.
pub type Loader = Box<dyn Fn() -> Result<Object, LoadError> + Send + Sync>;

/// Failure to load the object of a summary.
#[derive(Debug)]
pub enum LoadError {
    /// The object has changed since, and this version is no longer retained.
    Replaced {
        /// The revision of the summary.
        revision: u64,
        /// The revision of the storage.
        current: u64,
    },
    /// The read has failed with this message. The object still exists.
    Failed(String),
}

impl Object {
    /// Encodes a tree. The revision is its `metadata.resourceVersion`, or 0.
    pub fn from_value(object: &Value) -> Self {
        let version = object["metadata"]["resourceVersion"].as_str();
        Self::from_canonical(encode(object).into(), version.and_then(|text| text.parse().ok()).unwrap_or(0))
    }

    /// Wraps stored bytes. Returns `None` unless they are JSON as [`encode`] writes it, and can be parsed again.
    pub fn from_stored(body: Arc<[u8]>, revision: u64) -> Option<Self> {
        is_canonical(&body, MAX_READABLE_DEPTH).then(|| Self::from_canonical(body, revision))
    }

    /// Wraps JSON that this process has written as [`encode`] does. Other bytes give unspecified fields, but no panic.
    pub fn from_canonical(body: Arc<[u8]>, revision: u64) -> Self {
        let body = Body { header: Header::index(&body), json: Encoded::shared(body), loader: None };
        Self { revision, body: Arc::new(body), status: None }
    }

    /// Marks the object as a *summary*: a large Secret or ConfigMap without its data, which stays on disk.
    #[must_use]
    pub fn into_summary(self, loader: Loader) -> Self {
        let json = Encoded::shared(self.body_bytes().into());
        Self { body: Arc::new(Body { header: self.body.header, json, loader: Some(loader) }), ..self }
    }

    /// Returns whether the object lacks its data. A summary must never be written back.
    pub fn is_summary(&self) -> bool {
        self.body.loader.is_some()
    }

    /// Returns the whole object. For a summary, this blocks on the disk.
    pub fn load_blocking(self) -> Result<Self, LoadError> {
        match &self.body.loader {
            Some(load) => Ok(load()?.with_revision(self.revision)),
            None => Ok(self),
        }
    }

    /// Returns the same object at another revision.
    #[must_use]
    pub fn with_revision(&self, revision: u64) -> Self {
        Self { revision, ..self.clone() }
    }

    /// Returns the same body with the result of [`canonical_status`], or with its own status for `None`.
    #[must_use]
    pub fn with_status(&self, status: Option<Arc<[u8]>>) -> Self {
        let status = status.map(|status| Arc::new(Encoded::shared(status)));
        Self { revision: self.revision, body: self.body.clone(), status }
    }

    /// Returns a copy with only `apiVersion`, `kind`, `metadata` and the mark of a placeholder.
    #[must_use]
    pub fn metadata_only(&self) -> Self {
        let Header { api_version, placeholder, kind, metadata, .. } = self.body.header;
        let mut json = Vec::from(*b"{");
        for member in [api_version, placeholder, kind, metadata] {
            push_members(&mut json, self.slice(member.start, member.end));
        }

        json.push(b'}');
        Self::from_canonical(json.into(), self.revision)
    }

    /// Returns `metadata.resourceVersion` as a number.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns `kind`.
    pub fn kind(&self) -> &str {
        self.text(self.body.header.kind)
    }

    /// Returns `metadata.name`.
    pub fn name(&self) -> &str {
        self.text(self.body.header.name)
    }

    /// Returns `metadata.namespace`, which is empty for a cluster-scoped object.
    pub fn namespace(&self) -> &str {
        self.text(self.body.header.namespace)
    }

    /// Returns `metadata.uid`.
    pub fn uid(&self) -> &str {
        self.text(self.body.header.uid)
    }

    /// Returns `status.phase`.
    pub fn phase(&self) -> &str {
        self.status().get("phase").as_str().unwrap_or_default()
    }

    /// Returns `metadata.labels`.
    pub fn labels(&self) -> Map<'_, &str> {
        self.json(self.body.header.labels).view()
    }

    /// Returns `metadata.ownerReferences`.
    pub fn owners(&self) -> List<'_, OwnerReference<'_>> {
        self.json(self.body.header.owners).view()
    }

    /// Returns whether the object has a `metadata.deletionTimestamp`.
    pub fn is_terminating(&self) -> bool {
        self.json(self.body.header.deletion).is_set()
    }

    /// Returns whether the object is a [replica](crate::replica).
    pub fn is_replica(&self) -> bool {
        crate::replica::has_replica_mark(self.meta())
    }

    /// Returns whether the object is a [placeholder](super::placeholder).
    pub fn is_placeholder(&self) -> bool {
        self.body.header.placeholder.is_present()
    }

    /// Returns whether the maps that the agent writes to are maps. Indexing a tree of another type would panic.
    pub fn is_well_formed(&self) -> bool {
        let Header { metadata, spec, status, labels, annotations, .. } = self.body.header;
        let is_optional_map = |member: Member| matches!(self.bytes(member), [] | [b'{' | b'n', ..]);
        self.bytes(metadata).starts_with(b"{") && [spec, status, labels, annotations].into_iter().all(is_optional_map)
    }

    /// Returns `metadata`. Its `resourceVersion` is absent or outdated: use [`revision`](Self::revision).
    pub fn meta(&self) -> ObjectMeta<'_> {
        self.json(self.body.header.metadata).view()
    }

    /// Returns `spec`.
    pub fn spec(&self) -> Json<'_> {
        self.json(self.body.header.spec)
    }

    /// Returns `status`.
    pub fn status(&self) -> Json<'_> {
        self.status.as_ref().map_or_else(|| self.json(self.body.header.status), |status| status.json())
    }

    /// Returns the `spec` of a Pod.
    pub fn pod_spec(&self) -> PodSpec<'_> {
        self.spec().view()
    }

    /// Returns the `status` of a Pod.
    pub fn pod_status(&self) -> PodStatus<'_> {
        self.status().view()
    }

    /// Returns a top-level field.
    pub fn field(&self, name: &str) -> Json<'_> {
        match name {
            "metadata" => self.json(self.body.header.metadata),
            "spec" => self.spec(),
            "status" => self.status(),
            _ => self.body.json.json().get(name),
        }
    }

    /// Returns the JSON of the body. Its status and its resource version are absent or may be outdated.
    pub fn body_bytes(&self) -> &[u8] {
        self.body.json.bytes()
    }

    /// Returns the JSON of `spec`, or no bytes if there is none.
    pub fn spec_bytes(&self) -> &[u8] {
        self.bytes(self.body.header.spec)
    }

    /// Returns the JSON of `status`, or no bytes if there is none.
    pub fn status_bytes(&self) -> &[u8] {
        self.status.as_ref().map_or_else(|| self.bytes(self.body.header.status), |status| status.bytes())
    }

    /// Returns whether two objects differ at most in their statuses and revisions. The data of a summary is
    /// unknown, so it counts as changed unless the revisions are equal.
    pub fn same_body(&self, other: &Self) -> bool {
        if self.revision != other.revision && (self.is_summary() || other.is_summary()) {
            return false;
        }
        std::ptr::eq(self.body_bytes(), other.body_bytes()) || self.fixed_parts() == other.fixed_parts()
    }

    /// Returns the JSON that clients receive.
    pub fn to_json(&self) -> Vec<u8> {
        let mut json = Vec::new();
        self.write_json(&mut json);
        json
    }

    /// Appends the JSON that clients receive: the body, with the revision and the status spliced in.
    pub fn write_json(&self, json: &mut Vec<u8>) {
        self.splice(Member::default(), json);
    }

    /// Parses the object. The result is not cached.
    pub fn to_value(&self) -> Value {
        deep_json::parse(&self.to_json()).unwrap_or_default()
    }

    /// Parses the object without `metadata.managedFields`, which often has most of its values.
    pub fn without_managed_fields(&self) -> Value {
        let mut json = Vec::new();
        self.splice(self.body.header.managed_fields, &mut json);
        deep_json::parse(&json).unwrap_or_default()
    }

    /// Appends the object without `omitted`, which is absent or a member of the metadata before the version.
    fn splice(&self, omitted: Member, json: &mut Vec<u8>) {
        let Header { metadata, version, .. } = self.body.header;
        if !self.bytes(metadata).starts_with(b"{") {
            return json.extend_from_slice(self.body_bytes());
        }

        let [start, middle, end] = self.fixed_parts();
        let status = self.status_bytes();
        json.reserve(start.len() + middle.len() + status.len() + end.len() + SPLICED_BYTES);
        if omitted.is_present() {
            json.extend_from_slice(trim_commas(self.slice(0, omitted.start)));
            push_members(json, self.slice(omitted.end, version.start));
        } else {
            json.extend_from_slice(start);
        }

        if self.revision == 0 {
            push_members(json, self.slice(version.start, version.end));
        } else {
            push_members(json, b"\"resourceVersion\":");
            // Writing to a vector cannot fail.
            let _ = write!(json, "\"{}\"", self.revision);
        }
        push_members(json, middle);

        if !status.is_empty() {
            push_members(json, b"\"status\":");
            json.extend_from_slice(status);
        }
        push_members(json, end);
    }

    /// Returns the body before the resource version, between it and the status, and after the status.
    fn fixed_parts(&self) -> [&[u8]; 3] {
        let Header { version, status, .. } = self.body.header;
        let end = self.body_bytes().get(status.end as usize..).unwrap_or_default();
        [self.slice(0, version.start), self.slice(version.end, status.start), end].map(trim_commas)
    }

    fn slice(&self, start: u32, end: u32) -> &[u8] {
        self.body_bytes().get(start as usize..end as usize).unwrap_or_default()
    }

    fn bytes(&self, member: Member) -> &[u8] {
        self.slice(member.value, member.end)
    }

    fn json(&self, member: Member) -> Json<'_> {
        if member.is_present() { self.body.json.at(member.value as usize) } else { Json::default() }
    }

    fn text(&self, member: Member) -> &str {
        self.json(member).as_str().unwrap_or_default()
    }
}

impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        self.revision == other.revision && self.same_body(other) && self.status_bytes() == other.status_bytes()
    }
}

impl Eq for Object {}

impl fmt::Debug for Object {
    /// Omits the content, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{} at revision {}", self.kind(), self.namespace(), self.name(), self.revision)
    }
}

/// Returns the canonical JSON of a tree: compact, and with sorted keys.
pub fn encode(value: &Value) -> Vec<u8> {
    // Serializing a `Value` cannot fail.
    serde_json::to_vec(value).unwrap_or_default()
}

/// Like [`encode`], but fails if the result is nested too deeply to be parsed again.
pub fn encode_readable(value: &Value) -> serde_json::Result<Vec<u8>> {
    let json = encode(value);
    if is_deeper(value, MAX_READABLE_DEPTH) {
        serde_json::from_slice::<Value>(&json)?;
    }
    Ok(json)
}

/// Returns the JSON of a status as [`encode`] writes it. It is parsed only if it has another form.
pub fn canonical_status(json: Vec<u8>) -> serde_json::Result<Vec<u8>> {
    if is_canonical(&json, MAX_READABLE_DEPTH) { Ok(json) } else { Ok(encode(&serde_json::from_slice(&json)?)) }
}

fn is_deeper(value: &Value, levels: usize) -> bool {
    match value {
        Value::Object(fields) => levels == 0 || fields.values().any(|field| is_deeper(field, levels - 1)),
        Value::Array(items) => levels == 0 || items.iter().any(|item| is_deeper(item, levels - 1)),
        _ => false,
    }
}

/// Continues an open map with text that starts at a key or at the map's end, and adds a comma if one is needed.
fn push_members(json: &mut Vec<u8>, members: &[u8]) {
    let members = trim_commas(members);
    if members.starts_with(b"\"") && !json.ends_with(b"{") {
        json.push(b',');
    }
    json.extend_from_slice(members);
}

fn trim_commas(text: &[u8]) -> &[u8] {
    let text = text.strip_prefix(b",").unwrap_or(text);
    text.strip_suffix(b",").unwrap_or(text)
}
