//! Strict decoding of a manifest into objects, errors and warnings.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde_json::Value as Json;

use crate::problem::Problem;
use crate::schema::{KINDS, Kind, NETWORK_KINDS, Runner, all_kinds};
use crate::strict::{self, Finding, Findings};
use crate::suggest;
use crate::tree::{Node, Value};
use crate::typed::{normalize, typed};
use crate::{Object, Written, yaml};

/// The error message for a file without any document.
pub(crate) const NO_OBJECT: &str = "the file contains no object; add one with apiVersion, kind, metadata and spec";

/// Result of decoding a manifest.
#[derive(Debug, Default)]
pub struct Decoded {
    /// Decoded objects, in file order. Objects with type errors are omitted.
    pub documents: Vec<Document>,
    /// Errors that must be fixed before any pod is started.
    pub errors: Vec<Problem>,
    /// Warnings about fields that are accepted but have no effect or a non-standard one.
    pub warnings: Vec<Problem>,
}

/// A decoded object and its position in the file.
#[derive(Clone, Debug)]
pub struct Document {
    /// 1-based index of the document in the file.
    pub index: usize,
    /// 1-based line on which the object starts.
    pub line: usize,
    /// The decoded object.
    pub object: Object,
    /// Path of the object within its document: empty, or for example `items[3]` in a `List`.
    pub(crate) prefix: String,
    /// Parsed source of the object, used to look up line numbers.
    pub(crate) node: Node,
}

impl Document {
    /// Returns the line of a field, or of its closest ancestor if the field is absent.
    pub fn line_of(&self, path: &str) -> usize {
        self.node.line_of(path)
    }
}

/// Like [`Document`], for one of the [`NETWORK_KINDS`], for which the released [`Object`] has no variants.
pub(crate) struct NetworkDocument {
    pub(crate) index: usize,
    pub(crate) prefix: String,
    pub(crate) node: Node,
    pub(crate) kind: &'static str,
    pub(crate) json: Json,
}

/// Decodes all objects of a manifest: YAML documents, JSON, or a `List` of objects.
///
/// Decoding is strict: an unknown field or a wrong type is reported as an error with its document,
/// line and path. Values are not validated; use [`crate::check`] for that. Network objects such as Services are decoded
/// too, but only [`crate::check_manifest`] returns them.
pub fn decode(text: &str, file: &str) -> Decoded {
    read(text, file, Reader::Command).0
}

/// The component on whose behalf a manifest is decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// A command such as `husk run`, which runs the pods itself.
    Command,
    /// An agent without an API server, such as a microcontroller. Network objects are skipped with a warning.
    Agent,
    /// A client that sends the objects to an agent. Network objects and unknown kinds are left to the server.
    Client,
}

impl Reader {
    fn runner(self) -> Runner {
        match self {
            Self::Command => Runner::Standalone,
            Self::Agent | Self::Client => Runner::Agent,
        }
    }
}

/// Decodes a manifest. Returns its network objects separately.
pub(crate) fn read(text: &str, file: &str, reader: Reader) -> (Decoded, Vec<NetworkDocument>) {
    let parsed = yaml::parse_manifest(text);
    let decoded = Decoded { warnings: parsed.warnings_in(file), ..Decoded::default() };
    let mut decoder = Decoder { file, reader, decoded, network: Vec::new() };
    let syntax_error = parsed.error_in(file);
    let is_empty = parsed.documents.is_empty() && syntax_error.is_none();
    for (index, node) in parsed.documents {
        decoder.document(index, node, "");
    }
    decoder.decoded.errors.extend(syntax_error);
    if is_empty {
        decoder.error(1, None, "", NO_OBJECT.into());
    }
    (decoder.decoded, decoder.network)
}

/// Decodes one object of a kind that has a schema. Returns a network object separately.
pub(crate) fn read_object(
    written: &Written,
    kind: &Kind,
    file: &str,
    runner: Runner,
) -> (Decoded, Vec<NetworkDocument>) {
    let reader = if runner == Runner::Agent { Reader::Agent } else { Reader::Command };
    let mut decoder = Decoder { file, reader, decoded: Decoded::default(), network: Vec::new() };
    decoder.object(written.index, written.node.clone(), &written.prefix, kind);
    (decoder.decoded, decoder.network)
}

struct Decoder<'a> {
    file: &'a str,
    reader: Reader,
    decoded: Decoded,
    network: Vec<NetworkDocument>,
}

impl Decoder<'_> {
    /// Decodes one object. `prefix` is its path within the document: empty, or for example `items[3]` in a `List`.
    fn document(&mut self, index: usize, node: Node, prefix: &str) {
        let line = Some(node.line);
        if !matches!(node.value, Value::Map(_)) {
            let message = format!("expected an object with apiVersion and kind, found {}", strict::describe(&node));
            return self.error(index, line, prefix, message);
        }
        let (version, kind) = (node.text("apiVersion").unwrap_or(""), node.text("kind").unwrap_or(""));
        if kind == "List" && version == "v1" {
            return self.list(index, node, prefix);
        }
        let is_supported = KINDS.iter().any(|known| known.kind == kind);
        if self.reader == Reader::Client && !is_supported && !kind.is_empty() && !version.is_empty() {
            return;
        }
        match known_kind(version, kind) {
            Ok(known) if self.reader == Reader::Agent && is_network_kind(known) => {
                self.skip(index, &node, prefix, known)
            }
            Ok(known) => self.object(index, node, prefix, known),
            Err((field, message)) => {
                let line = Some(node.line_of(field));
                let path = if prefix.is_empty() { field.into() } else { format!("{prefix}.{field}") };
                self.error(index, line, &path, message);
            }
        }
    }

    /// Warns that a network object is not read.
    fn skip(&mut self, index: usize, node: &Node, prefix: &str, kind: &Kind) {
        let name = node.display_value("metadata.name").map(|name| format!(" {name}")).unwrap_or_default();
        let message =
            format!("{}{name} is skipped: only pods are read here; apply it through the API of an agent", kind.kind);
        let (file, line) = (self.file.into(), Some(node.line));
        self.decoded.warnings.push(Problem { file, document: index, line, path: prefix.into(), message });
    }

    fn list(&mut self, index: usize, node: Node, prefix: &str) {
        let line = node.line;
        let Value::Map(entries) = node.value else { return };
        let items = entries.into_iter().find(|entry| entry.key == "items").map(|entry| entry.value.value);
        let Some(Value::List(items)) = items else {
            return self.error(index, Some(line), prefix, "a List needs `items`, a list of objects".into());
        };
        for (position, item) in items.into_iter().enumerate() {
            let at = format!("items[{position}]");
            self.document(index, item, &if prefix.is_empty() { at } else { format!("{prefix}.{at}") });
        }
    }

    fn object(&mut self, index: usize, node: Node, prefix: &str, kind: &Kind) {
        let mut findings = Findings::default();
        let json = strict::read(&node, kind.object, self.reader.runner(), prefix, &mut findings);
        let Findings { errors, warnings, has_type_errors: is_broken } = findings;
        for Finding { line, path, message, .. } in warnings {
            let warning = Problem { file: self.file.into(), document: index, line: Some(line), path, message };
            self.decoded.warnings.push(warning);
        }
        for Finding { line, path, message, .. } in errors {
            self.error(index, Some(line), &path, message);
        }
        if is_broken {
            return;
        }
        if is_network_kind(kind) {
            return match normalize(kind.object, &json) {
                Ok((json, _)) => {
                    self.network.push(NetworkDocument { index, prefix: prefix.into(), node, kind: kind.kind, json })
                }
                Err(error) => self.error(index, Some(node.line_of(&error.path)), &error.path, error.message),
            };
        }
        match typed_object(kind.kind, &json) {
            Ok(object) => {
                let (line, prefix) = (node.line, prefix.into());
                self.decoded.documents.push(Document { index, line, object, prefix, node });
            }
            Err((path, message)) => self.error(index, Some(node.line_of(&path)), &path, message),
        }
    }

    fn error(&mut self, document: usize, line: Option<usize>, path: &str, message: String) {
        self.decoded.errors.push(Problem { file: self.file.into(), document, line, path: path.into(), message });
    }
}

fn is_network_kind(kind: &Kind) -> bool {
    NETWORK_KINDS.iter().any(|known| known.kind == kind.kind)
}

/// Looks up a kind. On failure, returns the offending field and an error message.
fn known_kind(version: &str, kind: &str) -> Result<&'static Kind, (&'static str, String)> {
    let kinds = || all_kinds().map(|known| known.kind);
    let supported = || format!("{} and List are supported", kinds().collect::<Vec<_>>().join(", "));
    if kind.is_empty() {
        return Err(("kind", format!("the object has no kind; {}", supported())));
    }
    let Some(known) = all_kinds().find(|known| known.kind == kind) else {
        let hint = suggest::nearest(kind, kinds()).map(|name| format!(" did you mean {name}?")).unwrap_or_default();
        return Err(("kind", format!("objects of kind {kind} are not supported;{hint} {}", supported())));
    };
    if version.is_empty() {
        return Err(("apiVersion", format!("the object has no apiVersion; write `apiVersion: {}`", known.api_version)));
    }
    if version != known.api_version {
        return Err(("apiVersion", format!("{kind} of {version} is not supported; write `{}`", known.api_version)));
    }
    Ok(known)
}

fn typed_object(kind: &str, json: &Json) -> Result<Object, (String, String)> {
    Ok(match kind {
        "Job" => Object::Job(Box::new(typed(json)?)),
        "Deployment" => Object::Deployment(Box::new(typed(json)?)),
        "ReplicaSet" => Object::ReplicaSet(Box::new(typed(json)?)),
        "DaemonSet" => Object::DaemonSet(Box::new(typed(json)?)),
        "StatefulSet" => Object::StatefulSet(Box::new(typed(json)?)),
        "ConfigMap" => Object::ConfigMap(Box::new(typed(json)?)),
        "Secret" => Object::Secret(Box::new(with_string_data(typed(json)?))),
        _ => Object::Pod(Box::new(typed(json)?)),
    })
}

/// Merges the write-only `stringData` into `data`. `stringData` takes precedence.
fn with_string_data(mut secret: Secret) -> Secret {
    let written = secret.string_data.take().into_iter().flatten();
    let written = written.map(|(key, value)| (key, ByteString(value.into_bytes())));
    secret.data.get_or_insert_default().extend(written);
    secret
}
