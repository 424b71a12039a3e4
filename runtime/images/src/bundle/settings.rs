//! Signed settings documents, which change the configuration and the trusted keys of a node in a cluster.
//!
//! A file is a JSON object with the [`Document`] in Base64, and with signatures by key ID. Each covers those bytes
//! after a prefix, so that the signature of a bundle or of a system update is never valid for a document.
//!
//! Release 3 rejects unknown fields in a document, and would lose its keys with it after a rollback. Later fields are
//! therefore in an [`Extension`] beside the document, whose signatures cover both.

use std::collections::BTreeMap;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::{BundleError, PrivateKey, PublicKey, Trust};

const FORMAT: &str = "husk.dev/settings/v1";
/// Maximum size of a file in bytes.
pub const MAX_DOCUMENT_BYTES: usize = 256 << 10;

/// A complete set of settings. It replaces all earlier documents, so a node that has missed some ends up like the rest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Document {
    /// The number of the document. A node accepts only higher ones than it has tried.
    pub version: u64,
    /// The names of the nodes that may use it. Every node may if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The time in which a node must reach its cluster with the new settings.
    pub trial_seconds: u64,
    /// The fields that override those of the agent's configuration file, in YAML.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<String>,
    /// The sections that override those of a board's `board.yaml`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub board: Option<String>,
    /// All keys that the node trusts, in PEM.
    pub trusted_keys: String,
    /// The fields that release 3 ignores.
    #[serde(skip)]
    pub extension: Extension,
}

/// The optional second part of a [`Document`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Extension {
    /// The URLs of the API server, which are tried before the one in the node's kubeconfig.
    pub servers: Vec<String>,
    /// Whether keys are removed even if an image in use has no other signature.
    pub force_key_removal: bool,
}

/// Signatures in Base64, by key ID.
type Signatures = BTreeMap<String, String>;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Envelope {
    format: String,
    document: String,
    signatures: Signatures,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    extension: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    extension_signatures: Signatures,
}

impl Envelope {
    fn extension_message(&self) -> Vec<u8> {
        format!("{FORMAT}/extension\n{}\n{}", self.document, self.extension).into_bytes()
    }
}

/// The reason why a file is not accepted. A retry cannot help.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum DocumentError {
    /// The file is not a document that this version understands.
    #[error("not a settings document of this version of husk ({0}); create one with `husk fleet sign`")]
    Malformed(String),
    /// No trusted key has signed it.
    #[error("the document is not signed by a key that the node trusts; sign it with one of those as well")]
    Untrusted,
    /// It would leave the node without a valid key.
    #[error("trustedKeys: {0}")]
    Keys(String),
}

impl Document {
    /// Reads public key files, and returns the value of [`trusted_keys`](Self::trusted_keys).
    pub fn read_keys(paths: &[PathBuf]) -> Result<String, BundleError> {
        let keys = paths.iter().map(|path| PublicKey::read_all(path)).collect::<Result<Vec<_>, _>>()?;
        Ok(keys.iter().flatten().map(PublicKey::to_pem).collect())
    }

    /// Returns the keys that the document makes the node trust.
    pub fn trust(&self) -> Trust {
        Trust::from_pem(&self.trusted_keys)
    }

    /// Returns the content of the signed file.
    pub fn sign(&self, keys: &[PrivateKey]) -> String {
        // Serializing strings and numbers cannot fail.
        let bytes = serde_json::to_vec(self).unwrap_or_default();
        let mut envelope = Envelope {
            format: FORMAT.into(),
            document: STANDARD.encode(&bytes),
            signatures: sign(keys, &message(&bytes)),
            extension: String::new(),
            extension_signatures: Signatures::new(),
        };

        if self.extension != Extension::default() {
            envelope.extension = STANDARD.encode(serde_json::to_vec(&self.extension).unwrap_or_default());
            envelope.extension_signatures = sign(keys, &envelope.extension_message());
        }
        serde_json::to_string_pretty(&envelope).unwrap_or_default() + "\n"
    }

    /// Reads a signed file without checking its signatures.
    pub fn peek(file: &[u8]) -> Result<Self, DocumentError> {
        let (envelope, bytes) = open(file)?;
        Self::decode(&envelope, &bytes)
    }

    /// Reads a signed file that one of the keys has signed.
    pub fn verify(file: &[u8], trust: &Trust) -> Result<Self, DocumentError> {
        let (envelope, bytes) = open(file)?;
        let is_extension_signed = envelope.extension.is_empty()
            || is_signed(trust, &envelope.extension_signatures, &envelope.extension_message());

        match is_extension_signed && is_signed(trust, &envelope.signatures, &message(&bytes)) {
            true => Self::decode(&envelope, &bytes),
            false => Err(DocumentError::Untrusted),
        }
    }

    fn decode(envelope: &Envelope, bytes: &[u8]) -> Result<Self, DocumentError> {
        let mut document: Self = serde_json::from_slice(bytes).map_err(malformed)?;
        PublicKey::parse_all(&document.trusted_keys).map_err(DocumentError::Keys)?;

        if !envelope.extension.is_empty() {
            let bytes = STANDARD.decode(&envelope.extension).map_err(malformed)?;
            document.extension = serde_json::from_slice(&bytes).map_err(malformed)?;
        }
        Ok(document)
    }
}

fn open(file: &[u8]) -> Result<(Envelope, Vec<u8>), DocumentError> {
    if file.len() > MAX_DOCUMENT_BYTES {
        return Err(malformed(format!("it is larger than {} KiB", MAX_DOCUMENT_BYTES >> 10)));
    }
    let envelope: Envelope =
        serde_json::from_slice(file).map_err(|error| malformed(crate::message::json_error(&error)))?;
    if envelope.format != FORMAT {
        return Err(malformed("it has another format"));
    }

    let bytes = STANDARD.decode(&envelope.document).map_err(malformed)?;
    Ok((envelope, bytes))
}

fn sign(keys: &[PrivateKey], message: &[u8]) -> Signatures {
    keys.iter().map(|key| (key.public().id().to_string(), STANDARD.encode(key.sign(message)))).collect()
}

fn is_signed(trust: &Trust, signatures: &Signatures, message: &[u8]) -> bool {
    trust.keys().any(|key| {
        let signature = signatures.get(&key.id().to_string()).and_then(|text| STANDARD.decode(text).ok());
        signature.and_then(|bytes| bytes.try_into().ok()).is_some_and(|it| key.verifies(message, &it))
    })
}

fn message(document: &[u8]) -> Vec<u8> {
    [FORMAT.as_bytes(), b"\n", document].concat()
}

fn malformed(cause: impl ToString) -> DocumentError {
    DocumentError::Malformed(cause.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_trusted_signature_of_the_same_content_is_needed() {
        let keys = [(); 3].map(|()| PrivateKey::generate().expect("random numbers"));
        let trusting = |key: &PrivateKey| {
            let mut trust = Trust::default();
            trust.add(key.public());
            trust
        };
        let document = Document { version: 2, trusted_keys: keys[1].public().to_pem(), ..Document::default() };
        let file = document.sign(&keys[..2]);

        for key in &keys[..2] {
            assert_eq!(Document::verify(file.as_bytes(), &trusting(key)).as_ref(), Ok(&document));
        }
        assert_eq!(Document::verify(file.as_bytes(), &trusting(&keys[2])), Err(DocumentError::Untrusted));

        let encoded = |document: &Document| STANDARD.encode(serde_json::to_vec(document).expect("JSON"));
        let forged = file.replace(&encoded(&document), &encoded(&Document { version: 3, ..document.clone() }));
        assert_eq!(Document::verify(forged.as_bytes(), &trusting(&keys[0])), Err(DocumentError::Untrusted));
    }

    #[test]
    fn extension_is_bound_to_its_document_and_hidden_from_release_3() {
        let keys = [PrivateKey::generate().expect("random numbers")];
        let plain = Document { version: 1, trusted_keys: keys[0].public().to_pem(), ..Document::default() };
        let extension = Extension { servers: vec!["https://a.example:6443".into()], force_key_removal: true };
        let extended = Document { extension, ..plain.clone() };
        let envelope = |document: &Document| open(document.sign(&keys).as_bytes()).expect("a file").0;
        let verify = |file: Envelope| Document::verify(&serde_json::to_vec(&file).expect("JSON"), &plain.trust());

        assert_eq!(verify(envelope(&extended)).as_ref(), Ok(&extended));
        assert_eq!(envelope(&extended).document, envelope(&plain).document);
        assert!(!plain.sign(&keys).contains("extension"));

        let changed = Envelope { extension: STANDARD.encode("{}"), ..envelope(&extended) };
        assert_eq!(verify(changed), Err(DocumentError::Untrusted));

        let Envelope { document, signatures, .. } = envelope(&Document { version: 2, ..plain.clone() });
        assert_eq!(verify(Envelope { document, signatures, ..envelope(&extended) }), Err(DocumentError::Untrusted));
    }

    #[test]
    fn first_extension_opens() {
        let file = include_bytes!("settings-extension-1.json");
        let document = Document::verify(file, &Document::peek(file).expect("a document").trust()).expect("signed");
        let servers = vec!["https://a.example:6443".into()];
        assert_eq!(document.extension, Extension { servers, force_key_removal: true });
    }

    #[test]
    fn document_cannot_remove_every_key() {
        let file = Document::default().sign(&[]);
        assert!(matches!(Document::peek(file.as_bytes()), Err(DocumentError::Keys(_))));
    }
}
