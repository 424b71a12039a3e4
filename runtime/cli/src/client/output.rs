//! Output formats: tables, YAML, JSON and names.

use std::fmt::Display;
use std::io::{self, Write};

pub(crate) use husk_api::json::{name as name_of, text};
use serde::Serialize;
use serde_json::{Value, json};

use super::failure::Failure;
use super::jsonpath::{self, JsonPath};
use super::resources::Resource;
use super::table::{Columns, cell};

/// An output format, as selected with `-o`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum OutputFormat {
    /// The table rendered by the server.
    Table {
        /// Whether to include the columns of `-o wide`.
        is_wide: bool,
    },
    /// `-o json`.
    Json,
    /// `-o yaml`.
    Yaml,
    /// `-o name`: `TYPE/NAME`.
    Name,
    /// `-o jsonpath=TEMPLATE`.
    JsonPath(JsonPath),
    /// `-o custom-columns=…`: the heading and path of each column.
    Columns(Vec<(String, JsonPath)>),
}

impl OutputFormat {
    /// Parses the value of `-o`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let template = text.split_once('=').filter(|(format, _)| ["jsonpath", "custom-columns"].contains(format));
        if let Some((format, template)) = template {
            return match format {
                "jsonpath" => JsonPath::parse(template).map(Self::JsonPath),
                _ => columns(template).map(Self::Columns),
            };
        }
        Ok(match text {
            "" => Self::Table { is_wide: false },
            "wide" => Self::Table { is_wide: true },
            "json" => Self::Json,
            "yaml" => Self::Yaml,
            "name" => Self::Name,
            _ => {
                return Err(format!(
                    "unable to match a printer suitable for the output format {text:?}, allowed formats are: custom-columns=,json,jsonpath=,name,wide,yaml"
                ));
            }
        })
    }
}

/// Parses a custom-columns spec: `HEADING:PATH,HEADING:PATH`.
fn columns(text: &str) -> Result<Vec<(String, JsonPath)>, String> {
    let column = |column: &str| {
        let Some((heading, path)) =
            column.split_once(':').filter(|(heading, path)| !heading.is_empty() && !path.is_empty())
        else {
            return Err(format!("unexpected custom-columns spec: {column:?}, expected <header>:<json-path-expr>"));
        };
        Ok((heading.to_owned(), JsonPath::parse(path)?))
    };
    text.split(',').map(column).collect()
}

/// Prints objects in any format other than the server's table.
#[derive(Debug)]
pub(crate) struct Printer {
    format: OutputFormat,
    keeps_managed_fields: bool,
    has_headings: bool,
    /// Number of writes so far. Headings precede only the first, and `---` precedes every later YAML document.
    written: usize,
    table: Columns,
}

impl Printer {
    /// Creates a printer for the given format.
    pub(crate) fn new(format: OutputFormat) -> Self {
        Self { format, keeps_managed_fields: false, has_headings: true, written: 0, table: Columns::default() }
    }

    /// Sets whether column headings are omitted.
    pub(crate) fn no_headers(mut self, omit: bool) -> Self {
        self.has_headings = !omit;
        self
    }

    /// Sets whether `metadata.managedFields` is printed.
    pub(crate) fn keep_managed_fields(mut self, keeps: bool) -> Self {
        self.keeps_managed_fields = keeps;
        self
    }

    /// Writes several objects as one list.
    pub(crate) fn list(&mut self, objects: Vec<(Value, &Resource)>) -> Result<(), Failure> {
        if let OutputFormat::Columns(columns) = &self.format {
            let rows = objects.iter().map(|(object, _)| row(columns, object)).collect();
            return self.rows(rows);
        }
        if self.format == OutputFormat::Name {
            return objects.iter().try_for_each(|(object, resource)| self.object(object, resource));
        }
        let items: Vec<Value> = objects.iter().map(|(object, _)| self.printable_object(object)).collect();
        self.write_document(
            &json!({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": ""}, "items": items}),
        )
    }

    /// Writes an object.
    pub(crate) fn object(&mut self, object: &Value, resource: &Resource) -> Result<(), Failure> {
        match &self.format {
            OutputFormat::Columns(columns) => {
                let rows = vec![row(columns, object)];
                self.rows(rows)
            }
            OutputFormat::Name => line(format_args!("{}/{}", resource.prefix(), name_of(object))),
            _ => self.write_document(&self.printable_object(object)),
        }
    }

    /// Writes a watch event. Formats other than JSON and YAML show only the object.
    pub(crate) fn event(&mut self, event_type: &str, object: &Value, resource: &Resource) -> Result<(), Failure> {
        match self.format {
            OutputFormat::Json | OutputFormat::Yaml => {
                self.write_document(&json!({"type": event_type, "object": self.printable_object(object)}))
            }
            _ => self.object(object, resource),
        }
    }

    fn rows(&mut self, mut rows: Vec<Vec<String>>) -> Result<(), Failure> {
        if let OutputFormat::Columns(columns) = &self.format
            && self.written == 0
            && self.has_headings
        {
            rows.insert(0, columns.iter().map(|(heading, _)| heading.clone()).collect());
        }
        self.written += 1;
        self.table.write(&rows)
    }

    fn printable_object(&self, object: &Value) -> Value {
        let mut shown = object.clone();
        if !self.keeps_managed_fields
            && let Some(metadata) = shown["metadata"].as_object_mut()
        {
            metadata.remove("managedFields");
        }
        shown
    }

    fn write_document(&mut self, value: &Value) -> Result<(), Failure> {
        let text = match &self.format {
            OutputFormat::Json => pretty(value)?,
            // Do not append a newline: the template controls them.
            OutputFormat::JsonPath(template) => return bytes(template.render(value).as_bytes()),
            _ if self.written > 0 => format!("---\n{}", yaml(value)?),
            _ => yaml(value)?,
        };
        self.written += 1;
        line(text.trim_end_matches('\n'))
    }
}

fn row(columns: &[(String, JsonPath)], object: &Value) -> Vec<String> {
    let shown = |(_, path): &(String, JsonPath)| {
        let found: Vec<String> = path.find(object).into_iter().map(jsonpath::display_value).collect();
        if found.is_empty() { "<none>".to_owned() } else { cell(&found.join(",")) }
    };
    columns.iter().map(shown).collect()
}

/// Formats JSON with a four-space indent, like `kubectl`.
fn pretty(value: &Value) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    value.serialize(&mut serde_json::Serializer::with_formatter(&mut bytes, formatter)).map_err(Failure::other)?;
    String::from_utf8(bytes).map_err(Failure::other)
}

fn yaml(value: &Value) -> Result<String, Failure> {
    let options = serde_saphyr::ser_options! { folded_wrap_chars: usize::MAX };
    serde_saphyr::to_string_with_options(value, options).map_err(Failure::other)
}

/// Writes a line to standard output.
pub(crate) fn line(line: impl Display) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    writeln!(out, "{line}")?;
    Ok(out.flush()?)
}

/// Writes bytes to standard output.
pub(crate) fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    Ok(out.flush()?)
}
