//! Parsing of YAML and JSON files into document trees, with the same result as kubectl.
//!
//! Like kubectl, this module splits a file at `---` lines and parses each part separately. kubectl's parser descends
//! from libyaml, so a port of libyaml defines the grammar. A part that libyaml rejects is accepted with a warning if it
//! is valid YAML 1.2, because such manifests are in use on devices.

mod builder;
mod duplicates;
mod event;
mod libyaml;
mod limits;
mod mask;
mod merge;
mod split;
mod syntax_error;
mod version_1_2;

use self::builder::Builder;
use self::event::Failure;
use self::limits::TreeSize;
pub use self::limits::{MAX_BYTES, MAX_DEPTH, MAX_UNFOLDED_BYTES, MAX_VALUES};
use self::split::Part;
use crate::json_parser;
use crate::problem::Problem;
use crate::scalar::{self, Dialect};
use crate::tree::{Node, Value};

/// Maximum number of warnings for one file.
const MAX_WARNINGS: usize = 32;

/// The result of parsing a file.
#[derive(Debug, Default)]
pub(crate) struct Parsed {
    /// The documents before the first error, with their 1-based indices. Empty documents are counted but omitted.
    pub(crate) documents: Vec<(usize, Node)>,
    /// Places where the result may differ from kubectl's, or from the author's intent.
    pub(crate) warnings: Vec<Warning>,
    /// The error that stopped parsing. Its file name is empty.
    pub(crate) error: Option<Problem>,
    /// Number of documents that have been started.
    count: usize,
    /// Total size of the values that aliases have copied, in all documents.
    aliased: TreeSize,
}

/// A warning about the syntax of a file.
#[derive(Debug)]
pub(crate) struct Warning {
    pub(crate) kind: WarningKind,
    /// The location and the message. The file name is empty.
    pub(crate) problem: Problem,
}

/// The cause of a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WarningKind {
    /// Text after the end of a document was not read.
    IgnoredText,
    /// A string contains U+FFFD, which replaces undecodable bytes.
    ReplacedBytes,
    /// kubectl lets a merge key override an earlier value.
    MergeOrder,
    /// A map has the same key twice.
    DuplicateKey,
    /// A key or a value does not have the text that was written.
    ChangedText,
    Other,
}

impl WarningKind {
    /// Returns whether a part of the file is lost or changed. A new file is refused for that.
    pub(crate) fn is_mistake(self) -> bool {
        !matches!(self, Self::MergeOrder | Self::Other)
    }
}

/// Parses the documents of a manifest until the first error. Of duplicate keys it keeps the last, and warns.
pub(crate) fn parse_manifest(text: &str) -> Parsed {
    let mut parsed = parse(text);
    duplicates::remove(&mut parsed);
    parsed
}

/// Parses documents until the first error. The result keeps duplicate keys.
pub(crate) fn parse(text: &str) -> Parsed {
    parse_as(text, Dialect::Kubectl)
}

/// Parses documents until the first error, and resolves unquoted scalars in the given dialect.
pub(crate) fn parse_as(text: &str, dialect: Dialect) -> Parsed {
    let mut parsed = Parsed::default();
    if text.len() > MAX_BYTES {
        let message =
            format!("the file has {} bytes and the limit is {MAX_BYTES}; split it into several files", text.len());
        parsed.error = Some(Problem { line: None, ..parsed.problem(1, String::new(), message) });
        return parsed;
    }
    for part in split::parts(text) {
        parsed.part(&part, dialect);
        if parsed.error.is_some() {
            break;
        }
    }
    parsed
}

impl Parsed {
    /// Returns the warnings as problems of `file`.
    pub(crate) fn warnings_in(&self, file: &str) -> Vec<Problem> {
        self.warnings.iter().map(|warning| Problem { file: file.into(), ..warning.problem.clone() }).collect()
    }

    /// Returns the error as a problem of `file`.
    pub(crate) fn error_in(&self, file: &str) -> Option<Problem> {
        self.error.clone().map(|error| Problem { file: file.into(), ..error })
    }

    /// Returns the error, for inputs in which text after the end of a document is an error too.
    pub(crate) fn strict_error(&self) -> Option<Problem> {
        let ignored = self.warning(WarningKind::IgnoredText).map(|warning| Problem {
            message: "the document ends before this text; check the indentation and the brackets".into(),
            ..warning.clone()
        });
        ignored.or_else(|| self.error.clone())
    }

    /// Returns the first warning of a kind.
    pub(crate) fn warning(&self, kind: WarningKind) -> Option<&Problem> {
        self.warnings.iter().find(|warning| warning.kind == kind).map(|warning| &warning.problem)
    }

    fn part(&mut self, part: &Part, dialect: Dialect) {
        let Some((content, line)) = part.content() else {
            self.count += usize::from(part.has_separator);
            return;
        };
        let is_like_json = content.trim_start().starts_with('{');
        if let Some(documents) = is_like_json.then(|| json_parser::documents_at(content, line)).flatten() {
            for (_, node) in documents {
                self.count += 1;
                self.add_document(node, dialect);
            }
            return;
        }
        if let Some(message) = limits::tag_directive_error(&part.text) {
            self.count += 1;
            self.error = Some(self.problem(part.line, String::new(), message));
            return;
        }

        let (documents, warnings) = (self.documents.len(), self.warnings.len());
        let (count, aliased) = (self.count, self.aliased);
        let restart = |parsed: &mut Self| {
            parsed.documents.truncate(documents);
            parsed.warnings.truncate(warnings);
            (parsed.count, parsed.aliased) = (count, aliased);
        };
        let mut result = libyaml::parse(&part.text, &mut Builder::new(self, part.line, dialect));
        if let Err(Failure::Syntax(error)) = &result {
            restart(self);
            if version_1_2::parse(&part.text, &mut Builder::new(self, part.line, dialect)) {
                let message = format!("Husk reads this line, but kubectl does not: {}", error.message);
                return self.warn(WarningKind::Other, part.line + error.line, String::new(), message);
            }
            // Parse again, to keep the documents that precede the error.
            restart(self);
            result = libyaml::parse(&part.text, &mut Builder::new(self, part.line, dialect));
        }
        let (line, message) = match result {
            Ok(()) => return,
            Err(Failure::Syntax(error)) if error.follows_document => {
                let message = "the document ends before this text, so kubectl and Husk ignore the rest of it; \
                               check the indentation and the brackets, or start a new document with `---`";
                return self.warn(WarningKind::IgnoredText, part.line + error.line, String::new(), message.into());
            }
            Err(Failure::Syntax(error)) => (error.line, format!("this is not YAML: {}", error.message)),
            Err(Failure::Content { line, message }) => (line, message),
        };
        self.count = self.count.max(count + 1);
        self.error = Some(self.problem(part.line + line, String::new(), message));
    }

    /// Adds the root of the current document.
    fn add_document(&mut self, mut node: Node, dialect: Dialect) {
        if node.value != Value::Null {
            self.finish(&mut node, dialect);
            self.documents.push((self.count, node));
        }
    }

    /// Converts whole floats to integers, as kubectl's JSON encoder does, and warns about undecodable bytes.
    fn finish(&mut self, node: &mut Node, dialect: Dialect) {
        match &mut node.value {
            Value::Float(value) if dialect == Dialect::Kubectl => node.value = scalar::number(*value),
            Value::Str(text) => self.check_encoding(text, node.line),
            Value::List(items) => items.iter_mut().for_each(|item| self.finish(item, dialect)),
            Value::Map(entries) => {
                for entry in entries {
                    self.check_encoding(&entry.key, entry.line);
                    self.finish(&mut entry.value, dialect);
                }
            }
            Value::Null | Value::Bool(_) | Value::Int(_) | Value::Float(_) => {}
        }
    }

    fn check_encoding(&mut self, text: &str, line: usize) {
        if text.contains(char::REPLACEMENT_CHARACTER) {
            let message = "the string contains U+FFFD, which replaces bytes that are not UTF-8; save the file as UTF-8";
            self.warn(WarningKind::ReplacedBytes, line, String::new(), message.into());
        }
    }

    /// Adds a warning about the current document.
    fn warn(&mut self, kind: WarningKind, line: usize, path: String, message: String) {
        self.add_warning(kind, self.problem(line, path, message));
    }

    /// Adds a warning. Beyond the limit, only the first warning of each kind is kept.
    fn add_warning(&mut self, kind: WarningKind, problem: Problem) {
        if self.warnings.len() < MAX_WARNINGS || self.warning(kind).is_none() {
            self.warnings.push(Warning { kind, problem });
        }
    }

    fn problem(&self, line: usize, path: String, message: String) -> Problem {
        Problem { file: String::new(), document: self.count.max(1), line: Some(line), path, message }
    }
}
