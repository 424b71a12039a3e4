//! Decides which objects are encrypted, and keeps those that the device key cannot decrypt.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, io};

use crate::bodies::Bodies;
use crate::cipher::{DeviceKey, ENCRYPTED_VERSION};
use crate::contents::{Loaded, Row};
use crate::key::ObjectKey;
use crate::medium::Medium;
use crate::object::Object;
use crate::rows::{Edit, RowKey, Table};

/// Name of the metadata entry that marks a file to which no Secret was written in plain text.
const ENCRYPTED_FACT: &str = "store.encrypted";

/// Returns whether an encrypted store encrypts the objects of a resource. It does so for `secrets` and `tokens` of any
/// API group.
pub fn is_secret_resource(resource: &str) -> bool {
    matches!(resource.split('.').next(), Some("secrets" | "tokens"))
}

/// The objects that cannot be decrypted. The store does not return them, but keeps them until they are replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockedSecrets {
    /// The keys of the objects.
    pub objects: Vec<ObjectKey>,
    /// The reason why they cannot be decrypted.
    pub reason: String,
}

impl fmt::Display for LockedSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_NAMES: usize = 5;
        let mut names: Vec<String> = self.objects.iter().take(MAX_NAMES).map(ObjectKey::to_string).collect();
        if self.objects.len() > MAX_NAMES {
            names.push(format!("and {} more", self.objects.len() - MAX_NAMES));
        }
        let remedy = "add the original key to the key file, or create the Secrets again";
        write!(f, "cannot decrypt {}: {}; {remedy}", names.join(", "), self.reason)
    }
}

/// The encryption state of a store's file.
#[derive(Debug, Default)]
pub(crate) struct Secrets {
    /// Whether Secrets are encrypted when they are written.
    pub(crate) is_encrypted: bool,
    /// Whether the file has objects that were encrypted with a key other than the first.
    pub(crate) uses_old_key: bool,
    /// The stored bytes of the objects that cannot be decrypted.
    pub(crate) locked: BTreeMap<ObjectKey, Vec<u8>>,
    pub(crate) lock_reason: String,
    /// The device keys, once they were needed. The first one encrypts, and all of them decrypt.
    keys: Vec<DeviceKey>,
    /// The rows for which stubs stand.
    pub(crate) bodies: Arc<Bodies>,
}

/// The objects that were loaded as stubs, and the encryption of their rows.
#[derive(Debug, Default)]
pub(crate) struct Stubs {
    pub(crate) objects: Vec<Arc<Object>>,
    pub(crate) keys: Vec<DeviceKey>,
    pub(crate) has_plain_secret: bool,
    pub(crate) uses_old_key: bool,
}

impl Secrets {
    /// Adopts the encryption state of the store's own file, and completes its objects.
    pub(crate) fn open(&mut self, medium: &dyn Medium, loaded: &mut Loaded, mut stubs: Stubs) {
        *self = Self { bodies: self.bodies.clone(), ..Self::unlock(medium, loaded) };
        self.is_encrypted &= !stubs.has_plain_secret;
        self.uses_old_key |= stubs.uses_old_key;
        if self.keys.is_empty() {
            self.keys = stubs.keys;
        }
        loaded.objects.append(&mut stubs.objects);
    }

    /// Decrypts the encrypted objects of a file, and adds them to its other objects.
    pub(crate) fn unlock(medium: &dyn Medium, loaded: &mut Loaded) -> Self {
        // An older agent keeps the marker, but writes plain text.
        let has_plain = loaded.objects.iter().any(|object| is_secret_resource(object.key.resource()));
        let is_encrypted = loaded.fact(ENCRYPTED_FACT).is_some() && !has_plain;
        let mut secrets = Self { is_encrypted, ..Self::default() };
        if loaded.encrypted.is_empty() {
            return secrets;
        }

        secrets.read_keys(medium);
        for (name, bytes) in std::mem::take(&mut loaded.encrypted) {
            if let Some(object) = secrets.decrypt(&name, &bytes) {
                loaded.objects.push(Arc::new(object));
            } else {
                secrets.locked.insert(name, bytes);
            }
        }
        secrets
    }

    /// Reads the key file again, and returns the locked objects that it decrypts. They stay locked until they are
    /// [`written`](Self::written).
    pub(crate) fn retry(&mut self, medium: &dyn Medium) -> Vec<Arc<Object>> {
        if self.locked.is_empty() {
            return Vec::new();
        }

        let mut found = Self::default();
        found.read_keys(medium);
        let decrypted = self.locked.iter().filter_map(|(name, bytes)| found.decrypt(name, bytes));
        let objects: Vec<_> = decrypted.map(Arc::new).collect();

        self.lock_reason = found.lock_reason;
        if !objects.is_empty() {
            self.uses_old_key |= found.uses_old_key;
            self.keys = found.keys;
        }
        objects
    }

    fn read_keys(&mut self, medium: &dyn Medium) {
        let problem = match medium.read_key().and_then(|text| text.as_deref().map(DeviceKey::parse_file).transpose()) {
            Ok(Some(keys)) => {
                self.keys = keys;
                "it has no matching key".to_owned()
            }
            Ok(None) => "it is missing".to_owned(),
            Err(error) => error.to_string(),
        };
        self.lock_reason = format!("key file {}: {problem}", medium.key_name());
    }

    fn decrypt(&mut self, name: &ObjectKey, bytes: &[u8]) -> Option<Object> {
        let (n, object) = self.keys.iter().enumerate().find_map(|(n, key)| Some((n, key.decrypt(name, bytes)?)))?;
        self.uses_old_key |= n > 0;
        Some(object)
    }

    /// Reads or creates the device key if one of the rows needs it. A key file that exists is never replaced.
    pub(crate) fn prepare(&mut self, medium: &dyn Medium, rows: &[Row]) -> io::Result<()> {
        let needs_key = |row: &Row| matches!(row, Row::Object(key, Some(_)) if self.encrypts(key));
        if self.keys.is_empty() && rows.iter().any(needs_key) {
            // The error kind is dropped, because a full disk would let an essential batch succeed without a key.
            let failed = |error: io::Error| io::Error::other(format!("key file {}: {error}", medium.key_name()));
            self.keys = read_or_create(medium).map_err(failed)?;
        }
        Ok(())
    }

    /// Returns rows in their stored encoding. Call [`prepare`](Self::prepare) first.
    pub(crate) fn encode_rows(&self, rows: &[Row]) -> impl Iterator<Item = io::Result<Edit>> + Clone {
        rows.iter().map(|row| {
            Ok(match row {
                Row::Object(key, object) => (key.to_row(), object.as_ref().map(|it| self.encode(it)).transpose()?),
                Row::Record(uid, record) => (RowKey(Table::Records, uid.to_string()), record.as_deref().map(Vec::from)),
                Row::Fact(name, value) => (RowKey::fact(name), value.as_deref().map(Vec::from)),
            })
        })
    }

    /// Like [`encode_rows`](Self::encode_rows), preceded by the marker of encryption and the locked objects.
    pub(crate) fn encode_store(&self, rows: &[Row]) -> impl Iterator<Item = io::Result<Edit>> + Clone {
        let marker = self.is_encrypted.then(|| (RowKey::fact(ENCRYPTED_FACT), Some(vec![ENCRYPTED_VERSION])));
        let locked = self.locked.iter().map(|(key, bytes)| (key.to_row(), Some(bytes.clone())));
        marker.into_iter().chain(locked).map(Ok).chain(self.encode_rows(rows))
    }

    /// Returns the key with which an object is written. Call [`prepare`](Self::prepare) first.
    pub(crate) fn key_for(&self, key: &ObjectKey) -> Option<&DeviceKey> {
        self.keys.first().filter(|_| self.encrypts(key))
    }

    fn encode(&self, object: &Object) -> io::Result<Vec<u8>> {
        if object.summary().is_some() {
            let (row, key) = self.bodies.read_row(object).map_err(io::Error::other)?;
            if key.as_ref() == self.key_for(&object.key) {
                return Ok(row);
            }
            return self.encode(&self.bodies.load(object).map_err(io::Error::other)?);
        }

        if !self.encrypts(&object.key) {
            return Ok(object.to_bytes());
        }
        self.keys.first().ok_or_else(|| io::Error::other("the device key is not loaded"))?.encrypt(object)
    }

    /// Forgets the locked objects that the written rows have replaced or deleted.
    pub(crate) fn written(&mut self, rows: &[Row]) {
        for row in rows {
            if let Row::Object(key, _) = row {
                self.locked.remove(key);
            }
        }
    }

    /// Returns the objects that cannot be decrypted, if there are any.
    pub(crate) fn locked_secrets(&self) -> Option<LockedSecrets> {
        let objects: Vec<ObjectKey> = self.locked.keys().cloned().collect();
        (!objects.is_empty()).then(|| LockedSecrets { objects, reason: self.lock_reason.clone() })
    }

    fn encrypts(&self, key: &ObjectKey) -> bool {
        self.is_encrypted && is_secret_resource(key.resource())
    }
}

/// Encrypts data that is not an object with the first device key.
pub(crate) fn seal(medium: &dyn Medium, plain: Vec<u8>) -> io::Result<Vec<u8>> {
    // The data may be as large as the store, so at most two copies exist at a time.
    let bytes = Object { key: sealed_key(), uid: "".into(), version: 0, body: plain.into(), status: None }.to_bytes();
    let failed = |error: io::Error| io::Error::new(error.kind(), format!("key file {}: {error}", medium.key_name()));
    read_or_create(medium).map_err(failed)?[0].encrypt_in_place(&sealed_key(), bytes)
}

/// Decrypts the result of [`seal`].
pub(crate) fn unseal(medium: &dyn Medium, sealed: Vec<u8>) -> io::Result<Arc<[u8]>> {
    let object = match &read_or_create(medium)?[..] {
        [key] => key.decrypt_in_place(&sealed_key(), sealed),
        keys => keys.iter().find_map(|key| key.decrypt(&sealed_key(), &sealed)),
    };
    Ok(object.ok_or_else(|| io::Error::other("the data is damaged, or the device key has changed"))?.body)
}

/// Returns a key that no stored object can have.
fn sealed_key() -> ObjectKey {
    ObjectKey::new("", "", "sealed")
}

fn read_or_create(medium: &dyn Medium) -> io::Result<Vec<DeviceKey>> {
    if let Some(text) = medium.read_key()? {
        return DeviceKey::parse_file(&text);
    }
    let text = DeviceKey::generate_file()?;
    medium.create_key(&text)?;
    DeviceKey::parse_file(&text)
}
