//! Generates `docs/reference/configuration.md` from the struct definitions and doc comments in `config.rs` and
//! `network.rs`.
//!
//! The doc comment of every field must end with a line `Default: VALUE.`. A value that consists of one code span is a
//! literal, which the tests compare with the actual default. The parser relies on rustfmt's layout, and panics on a
//! field that it cannot describe.

use super::RELOADABLE_FIELDS;

const SOURCE: &str = concat!(include_str!("../config.rs"), include_str!("network.rs"));

const INTRODUCTION: &str = "\
# Configuration reference

<!-- Generated from runtime/agent/src/config.rs. CONTRIBUTING.md has the command that updates this page. -->

This page lists the fields of the [agent's configuration file](../guide/agent.md#configuration), except for those of a
[node in a cluster](../guide/cluster.md), of [saved logs](../guide/troubleshooting.md#logs), of the
[write budget](../guide/agent.md#flash-wear) and of the
[fuel counter](limits.md#fuel-counters). All fields are optional. The
kubelet's other fields cause a warning, and an unknown field is an error. A dot in a name denotes nesting:
`husk.nodeName` is `nodeName` under `husk`.

A [reload](../guide/agent.md#configuration) applies the fields marked in the column Reload. The others take effect at the next start.

| Type | Syntax |
|---|---|
| duration | Numbers with units, such as `1m30s`. |
| quantity | A Kubernetes quantity, such as `256Ki`. |
| address | An IP address and a port, such as `127.0.0.1:8001`. |
";

const RELATED_PAGES: &str = "\
## Related pages

| Fields | Page |
|---|---|
| `staticPodPath`, `fileCheckFrequency` | [Static pods](../guide/agent.md#static-pods) |
| `shutdownGracePeriod*` | [Shutdown](../guide/agent.md#restarts-and-shutdown) |
| `systemReserved`, `kubeReserved` | [Allocatable resources](../guide/agent.md#eviction) |
| `eviction*` | [Eviction](../guide/agent.md#eviction) and its [defaults](../guide/agent.md#eviction) |
| `imageGC*`, `image*GCAge` | [Image garbage collection](../guide/images.md#garbage-collection) |
| `memoryThrottlingFactor`, `memoryReservationPolicy` | [Memory QoS](limits.md#memory-qos) |
| `featureGates` | [Feature gates](manifest-fields.md#feature-gates) |
| `husk.dataDir`, `husk.socket` | [Default paths](../guide/agent.md#default-paths), including those of users other than root |
| `husk.listen`, `husk.secureListen`, `husk.credentialsPath` | [The API](../guide/agent.md#the-api), [remote access](../guide/security.md#remote-access) |
| `husk.images`, `husk.imageSources` | [Name resolution](../guide/images.md#name-resolution), [image sources](../guide/images.md#image-sources) |
| `husk.registries`, `husk.registryCredentials` | [Registries](../guide/images.md#registries) |
| `husk.guest*`, `husk.containerLogRate`, `husk.metering` | [Resource limits](limits.md), [metering](limits.md#metering) |
| `husk.cacheDir`, `husk.compile*` | [Compiled code](../guide/images.md#garbage-collection) |
| `husk.bundlesPath` | [The watched directory](../guide/bundles.md#the-watched-directory) |
| `husk.trustedKeys`, `husk.requireSignedBundles` | [Requiring signatures](../guide/bundles.md#requiring-signatures) |
| `resolvConf`, `husk.network.*` | [Networking](../guide/networking.md), [Services](../guide/networking.md#services) |
| `husk.devices` | [Configuring peripherals](../guide/peripherals.md#configuring-peripherals) |
";

/// A field of the configuration file that holds a value, as opposed to a group of other fields.
struct Field {
    /// The dotted path, such as `husk.nodeName`.
    path: String,
    type_name: String,
    default: &'static str,
    description: String,
}

/// Returns the Markdown text of the page.
pub(super) fn page() -> String {
    let (husk, kubelet): (Vec<_>, Vec<_>) = fields().into_iter().partition(|field| field.path.starts_with("husk."));
    let (kubelet, husk) = (table(&kubelet), table(&husk));
    format!("{INTRODUCTION}\n## Kubelet fields\n\n{kubelet}\n## Husk fields\n\n{husk}\n{RELATED_PAGES}")
}

fn table(fields: &[Field]) -> String {
    let mut table = String::from("| Field | Type | Default | Reload | Description |\n|---|---|---|---|---|\n");
    for Field { path, type_name, default, description } in fields {
        let reload = if RELOADABLE_FIELDS.contains(&path.as_str()) { "yes" } else { "no" };
        table.push_str(&format!("| `{path}` | {type_name} | {default} | {reload} | {description} |\n"));
    }
    table
}

/// Returns all fields in the order of their declaration.
fn fields() -> Vec<Field> {
    struct_fields(definition("struct", "AgentConfiguration").expect("config.rs defines AgentConfiguration"), "")
}

/// Returns the text between the braces of a struct or enum, if the source defines it.
fn definition(keyword: &str, name: &str) -> Option<&'static str> {
    let (_, rest) = SOURCE.split_once(&format!("\npub {keyword} {name} {{\n"))?;
    Some(rest.split_once("\n}")?.0)
}

/// Parses the body of a struct. A field whose type is another struct is replaced by the fields of that struct.
fn struct_fields(body: &'static str, prefix: &str) -> Vec<Field> {
    let (mut fields, mut doc, mut rename) = (Vec::new(), Vec::new(), None);
    for line in body.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("///") {
            doc.push(text.trim());
        } else if let Some(name) = between(line, "#[serde(rename = \"", "\")]") {
            rename = Some(name.to_owned());
        } else if let Some((name, rust_type)) = between(line, "pub ", ",").and_then(|field| field.split_once(": ")) {
            let path = format!("{prefix}{}", rename.take().unwrap_or_else(|| camel_case(name)));
            if let Some(group) = definition("struct", rust_type) {
                fields.extend(struct_fields(group, &format!("{path}.")));
            } else {
                let Some(default) = doc.pop().and_then(|line| between(line, "Default: ", ".")) else {
                    panic!("{path}: the doc comment must end with a line `Default: VALUE.`");
                };
                doc.retain(|line| !line.is_empty());
                let type_name = type_name(rust_type, &path);
                fields.push(Field { path, type_name, default, description: doc.join(" ") });
            }
            doc.clear();
        }
    }
    fields
}

/// Returns the user-facing name of the Rust type of the field at `path`.
fn type_name(rust_type: &str, path: &str) -> String {
    if let Some(inner) = between(rust_type, "Option<", ">") {
        return type_name(inner, path);
    }
    if let Some(item) = between(rust_type, "Vec<", ">") {
        return format!("list of {}", type_name(item, path));
    }
    if let Some(value) = between(rust_type, "BTreeMap<String, ", ">") {
        return format!("map of {}", type_name(value, path));
    }
    if let Some(body) = definition("enum", rust_type) {
        let variants = body.lines().map(str::trim).filter(|line| !line.starts_with(['/', '#']));
        return variants.map(|line| format!("`{}`", line.trim_end_matches(','))).collect::<Vec<_>>().join(" or ");
    }
    let name = match rust_type {
        "bool" => "boolean",
        "u8" | "u32" | "usize" | "i32" | "i64" => "integer",
        "NonZeroU32" => "positive integer",
        "f64" => "number",
        "ConfigDuration" => "duration",
        "PathBuf" => "path",
        "SocketAddr" => "address",
        "IpAddr" => "IP address",
        "RegistryConfig" => "registry",
        "NamedPeripherals" => "map of peripheral",
        "String" => string_type_name(path),
        _ => panic!("{path}: add a name for the type {rust_type} to `type_name`"),
    };
    name.to_owned()
}

/// Returns the user-facing type of a field that is stored as a `String` and parsed during validation.
fn string_type_name(path: &str) -> &'static str {
    match path {
        "apiVersion" | "kind" | "husk.nodeName" => "string",
        "husk.network.httpProxy" | "husk.network.httpsProxy" | "husk.network.noProxy" => "string",
        "husk.network.allowedCIDRs" | "husk.network.serviceCIDR" => "CIDR",
        "evictionHard" | "evictionSoft" | "evictionMinimumReclaim" => "quantity or percentage",
        "systemReserved"
        | "kubeReserved"
        | "containerLogMaxSize"
        | "husk.guestArgumentsSize"
        | "husk.guestSocketBuffer"
        | "husk.containerLogRate"
        | "husk.compiledCodeLimit"
        | "husk.compileMemory" => "quantity",
        _ => panic!("{path}: add the field to `string_type_name`"),
    }
}

fn camel_case(snake_case: &str) -> String {
    let mut words = snake_case.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| format!("{name}{}{}", word[..1].to_uppercase(), &word[1..]))
}

/// Returns `text` without `prefix` and `suffix`, if it has both.
fn between<'a>(text: &'a str, prefix: &str, suffix: &str) -> Option<&'a str> {
    text.strip_prefix(prefix)?.strip_suffix(suffix)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::Value;

    use super::{between, fields, page};
    use crate::config::AgentConfiguration;

    /// Returns the dotted paths of the values in a serialized configuration. An empty map counts as a value.
    fn value_paths(path: &str, value: &Value) -> Vec<String> {
        match value.as_object().filter(|group| !group.is_empty()) {
            Some(group) => {
                group.iter().flat_map(|(name, value)| value_paths(&format!("{path}.{name}"), value)).collect()
            }
            None => vec![path.trim_start_matches('.').to_owned()],
        }
    }

    #[test]
    fn page_is_up_to_date() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
        if std::env::var_os("HUSK_UPDATE_DOCS").is_some_and(|value| value == "1") {
            std::fs::write(&path, page()).expect("docs/reference/configuration.md is writable");
        }
        assert!(
            std::fs::read_to_string(&path).expect("docs/reference/configuration.md is readable") == page(),
            "docs/reference/configuration.md is out of date: run `HUSK_UPDATE_DOCS=1 cargo test --workspace --lib config::reference`"
        );
    }

    #[test]
    fn page_lists_exactly_the_serialized_fields() {
        let default = serde_json::to_value(AgentConfiguration::default()).expect("serializable");
        let mut serialized = value_paths("", &default);
        let mut listed: Vec<String> = fields().into_iter().map(|field| field.path).collect();
        serialized.sort();
        listed.sort();
        assert_eq!(listed, serialized);
    }

    // Each field is set alone, because the defaults of the two shutdown grace periods are invalid together.
    #[test]
    fn literal_defaults_match_the_actual_defaults() {
        let default = AgentConfiguration::default();
        let mut checked = 0;
        for field in fields() {
            let Some(literal) = between(field.default, "`", "`").filter(|text| !text.contains('`')) else { continue };
            let yaml = field.path.rsplit('.').fold(literal.to_owned(), |value, name| format!("{{{name}: {value}}}"));
            let explicit = AgentConfiguration::from_yaml(&yaml).unwrap_or_else(|error| panic!("{yaml}: {error}"));
            assert_ne!(explicit, default, "{yaml} sets no field");
            assert_eq!(explicit.limits(), default.limits(), "{yaml}");
            assert_eq!(explicit.images(), default.images(), "{yaml}");
            assert_eq!(explicit.registries(), default.registries(), "{yaml}");
            assert_eq!(explicit.network(), default.network(), "{yaml}");
            checked += 1;
        }
        assert!(checked > 0, "no field has a literal default");
    }
}
