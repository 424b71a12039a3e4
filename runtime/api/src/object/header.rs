//! The header of an object: the positions in its body of the fields that indexes, selectors and splicing need.

use crate::placeholder;

/// The byte offsets of a key and its value. All three are equal if the member is absent.
#[derive(Clone, Copy, Default)]
pub(super) struct Member {
    pub(super) start: u32,
    pub(super) value: u32,
    pub(super) end: u32,
}

impl Member {
    pub(super) fn is_present(self) -> bool {
        self.value != self.end
    }

    /// Records the member `key` if it is the `wanted` one, and otherwise the place at which that one would be sorted.
    fn locate(&mut self, wanted: &[u8], key: &[u8], member: Self) {
        if key == wanted {
            *self = member;
        } else if key < wanted {
            *self = Self::absent_at(member.end);
        }
    }

    fn absent_at(offset: u32) -> Self {
        Self { start: offset, value: offset, end: offset }
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Header {
    pub(super) api_version: Member,
    pub(super) placeholder: Member,
    pub(super) kind: Member,
    pub(super) metadata: Member,
    pub(super) annotations: Member,
    pub(super) deletion: Member,
    pub(super) labels: Member,
    pub(super) managed_fields: Member,
    pub(super) name: Member,
    pub(super) namespace: Member,
    pub(super) owners: Member,
    /// `metadata.resourceVersion`, or the place for it.
    pub(super) version: Member,
    pub(super) uid: Member,
    pub(super) spec: Member,
    /// `status`, or the place for it.
    pub(super) status: Member,
}

impl Header {
    /// Indexes canonical JSON.
    pub(super) fn index(json: &[u8]) -> Self {
        let mut header = Self::default();
        for_each_member(json, 0, &mut |key, member| {
            header.status.locate(b"status", key, member);
            match key {
                b"apiVersion" => header.api_version = member,
                b"kind" => header.kind = member,
                b"metadata" => header.metadata = member,
                b"spec" => header.spec = member,
                _ if key == placeholder::FIELD.as_bytes() => header.placeholder = member,
                _ => {}
            }
        });

        if header.metadata.is_present() {
            header.index_metadata(json);
        }
        header
    }

    fn index_metadata(&mut self, json: &[u8]) {
        self.version = Member::absent_at(self.metadata.value + 1);
        for_each_member(json, self.metadata.value as usize, &mut |key, member| {
            self.version.locate(b"resourceVersion", key, member);
            match key {
                b"annotations" => self.annotations = member,
                b"deletionTimestamp" => self.deletion = member,
                b"labels" => self.labels = member,
                b"managedFields" => self.managed_fields = member,
                b"name" => self.name = member,
                b"namespace" => self.namespace = member,
                b"ownerReferences" => self.owners = member,
                b"uid" => self.uid = member,
                _ => {}
            }
        });
    }
}

/// Calls `visit` with the key and the position of each member, if a map starts at the offset `map`.
fn for_each_member(json: &[u8], map: usize, visit: &mut dyn FnMut(&[u8], Member)) {
    let mut separator = map;
    while let Some([b'{' | b',', b'"', ..]) = json.get(separator..) {
        let start = separator + 1;
        let colon = string_end(json, start);
        let end = value_end(json, colon + 1);

        let key = json.get(start + 1..colon - 1).unwrap_or_default();
        visit(key, Member { start: start as u32, value: colon as u32 + 1, end: end as u32 });
        separator = end;
    }
}

/// Returns the offset after the string whose opening quote is at `start`.
fn string_end(json: &[u8], start: usize) -> usize {
    let mut at = start + 1;
    while at < json.len() {
        match json[at] {
            b'"' => break,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    at + 1
}

/// Returns the offset after the value of a member, which starts at `at`.
fn value_end(json: &[u8], mut at: usize) -> usize {
    let mut depth = 0_usize;
    while at < json.len() {
        match json[at] {
            b'"' => at = string_end(json, at) - 1,
            b',' | b'}' | b']' if depth == 0 => break,
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    at
}
