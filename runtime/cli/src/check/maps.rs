//! Finds the register maps of the image `modbus` in manifests, and validates them with that image.

#[cfg(target_os = "linux")]
mod guest;

use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use husk_api::Problem;
use husk_api::manifest::Entry;
use serde_json::{Value, json};

#[cfg(target_os = "linux")]
use self::guest::validate;
use super::modules::Findings;
use crate::manifest::file_problem;

pub(super) const IMAGE: &str = "modbus";
const DEFAULT_PATH: &str = "/etc/modbus/map.yaml";
const DEFAULT_KEY: &str = "map.yaml";

/// An object, and the file that contains it.
pub(super) type Located = (Rc<ManifestFile>, Entry);

/// A manifest on disk or in a bundle.
pub(super) struct ManifestFile {
    pub(super) path: PathBuf,
    /// The program that its pods get under the name `modbus`.
    pub(super) modbus: Program,
}

/// The program behind the image name `modbus`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    Builtin,
    /// The user's own module, or the built-in image of another release.
    Other,
}

impl Program {
    /// Returns the program for a manifest on disk. The user's own module beside it hides the built-in image.
    pub(super) fn for_manifest(path: &Path) -> Self {
        if husk_engine::Image::open(path.with_file_name(IMAGE)).is_ok() { Self::Other } else { Self::Builtin }
    }
}

/// A register map to validate.
#[derive(PartialEq)]
pub(super) struct Map {
    content: Vec<u8>,
    /// The position at which problems are reported, without a message.
    location: Problem,
    origin: Origin,
}

#[derive(PartialEq)]
enum Origin {
    /// A file that consists of the map.
    File,
    /// A container reads the map, and has limits for these resources.
    Mounted(Vec<String>),
    /// The map may belong to another program: no pod uses it, or its `modbus` is not the built-in image.
    Presumed,
}

/// The result of validating one map.
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
enum Verdict {
    Valid { hints: Vec<String> },
    Invalid(String),
}

#[cfg(not(target_os = "linux"))]
fn validate(_: &Map) -> anyhow::Result<Verdict> {
    anyhow::bail!("guests run only on Linux")
}

/// Returns the map in a file that is not a manifest, but has devices at its top level.
pub(super) fn from_file(path: &Path) -> Option<Map> {
    // A pipe can be read only once.
    let content = (path.is_file() && !crate::manifest::is_module(path)).then(|| fs::read(path).ok())??;
    let text = String::from_utf8_lossy(&content).replace('\u{feff}', "").to_ascii_lowercase();

    // The lines are searched too, because the syntax may be the mistake.
    let json: Value = husk_api::parse_settings(&text).unwrap_or_default();
    let has = |key: &str| json.get(key).is_some() || text.lines().any(|line| line.starts_with(&format!("{key}:")));
    let location = file_problem(path, String::new());
    let is_list = ["registers", "sensors", "fields"].into_iter().any(|key| json[0].get(key).is_some());
    ((has("devices") || has("modbus") || is_list) && !has("kind")).then_some(Map {
        content,
        location,
        origin: Origin::File,
    })
}

/// Returns the maps in the ConfigMaps and Secrets among `objects`.
pub(super) fn from_objects(objects: &[Located]) -> Vec<Map> {
    let mut maps = Vec::new();
    let mut used = Vec::new();

    for (manifest, entry) in objects {
        let Some(pod) = &entry.pod else { continue };
        let spec = json!(pod.spec);
        let sources = items(&spec["volumes"]).flat_map(sources);
        used.extend(sources.map(|source| (source.kind, entry.namespace.as_str(), source.name.to_owned())));

        for container in items(&spec["initContainers"]).chain(items(&spec["containers"])) {
            let image = container["image"].as_str().unwrap_or_default();
            let name = image.rsplit('/').next().and_then(|last| last.split([':', '@']).next());
            if name != Some(IMAGE) {
                continue;
            }

            for file in map_files(objects, container) {
                let Some(mut map) = mounted(objects, &entry.namespace, &spec, container, &file) else { continue };
                if image != IMAGE || manifest.modbus == Program::Other {
                    map.origin = Origin::Presumed;
                }
                if !maps.contains(&map) {
                    maps.push(map);
                }
            }
        }
    }

    for object @ (_, entry) in objects {
        let text = entry.written.json["data"][DEFAULT_KEY].as_str().unwrap_or_default();
        let is_used = used.contains(&(entry.kind, entry.namespace.as_str(), entry.name.clone()));
        if entry.kind == "ConfigMap" && !is_used && text.contains("devices") && text.contains("registers") {
            maps.extend(read_key(object, DEFAULT_KEY, Origin::Presumed));
        }
    }
    maps
}

/// Validates maps.
pub(super) fn check(maps: &[Map]) -> Findings {
    let mut findings = Findings::default();

    for map in maps {
        let problem = |message| Problem { message, ..map.location.clone() };
        match validate(map) {
            Ok(Verdict::Valid { hints }) => findings.warnings.extend(hints.into_iter().map(problem)),
            Ok(Verdict::Invalid(cause)) if map.origin == Origin::Presumed => {
                findings.warnings.push(problem(format!("the image modbus would reject this map: {cause}")));
            }
            Ok(Verdict::Invalid(cause)) => findings.errors.push(problem(cause)),
            Err(error) => {
                let list = if map.origin == Origin::File { &mut findings.errors } else { &mut findings.warnings };
                list.push(problem(format!("the register map was not checked: {error:#}; run `modbus check` in a pod")));
            }
        }
    }
    findings
}

/// Returns the files from which a container may read its map. In a directory, each node can have its own.
fn map_files(objects: &[Located], container: &Value) -> Vec<PathBuf> {
    let variable = items(&container["env"]).rfind(|variable| variable["name"] == "MAP_FILE");

    match variable.map_or(Some(""), |variable| variable["value"].as_str()) {
        None => Vec::new(),
        Some("") => vec![DEFAULT_PATH.into()],
        Some(directory) if directory.ends_with('/') => objects
            .iter()
            .flat_map(|(_, entry)| ["data", "stringData", "binaryData"].map(|field| &entry.written.json[field]))
            .filter_map(Value::as_object)
            .flat_map(|data| data.keys().filter(|key| key.ends_with(".yaml")))
            .map(|key| Path::new(directory).join(key))
            .collect(),
        Some(file) => vec![file.into()],
    }
}

/// Returns the map in a container's file, if the manifests contain it.
fn mounted(objects: &[Located], namespace: &str, spec: &Value, container: &Value, file: &Path) -> Option<Map> {
    // The innermost mount provides the file.
    let mounts = items(&container["volumeMounts"]);
    let mounts = mounts.filter_map(|mount| Some((mount, file.strip_prefix(mount["mountPath"].as_str()?).ok()?)));
    let (mount, rest) = mounts.min_by_key(|(_, rest)| rest.as_os_str().len())?;
    let inside = Path::new(mount["subPath"].as_str().unwrap_or_default()).join(rest);
    let inside = inside.to_str()?.trim_end_matches('/');

    let limits = container["resources"]["limits"].as_object();
    let claims: Vec<String> = limits.into_iter().flat_map(|limits| limits.keys().cloned()).collect();

    let volume = items(&spec["volumes"]).find(|volume| volume["name"] == mount["name"])?;
    sources(volume).into_iter().rev().find_map(|source| {
        let key = match items(source.items).len() {
            0 => inside,
            _ => items(source.items).find(|item| item["path"] == inside)?["key"].as_str()?,
        };
        let object = objects.iter().rfind(|(_, entry)| {
            entry.kind == source.kind && entry.namespace == namespace && entry.name == source.name
        })?;
        read_key(object, key, Origin::Mounted(claims.clone()))
    })
}

/// A ConfigMap or a Secret that a volume projects.
struct Source<'a> {
    kind: &'static str,
    name: &'a str,
    items: &'a Value,
}

fn sources(volume: &Value) -> Vec<Source<'_>> {
    let mut found = Vec::new();
    for parent in items(&volume["projected"]["sources"]).chain([volume]) {
        for (kind, source) in [("ConfigMap", &parent["configMap"]), ("Secret", &parent["secret"])] {
            let name = source["name"].as_str().or(source["secretName"].as_str());
            found.extend(name.map(|name| Source { kind, name, items: &source["items"] }));
        }
    }
    found
}

fn read_key((manifest, entry): &Located, key: &str, origin: Origin) -> Option<Map> {
    let (plain, encoded) = if entry.kind == "Secret" { ("stringData", "data") } else { ("data", "binaryData") };
    let json = &entry.written.json;
    let (field, content) = match json[plain][key].as_str() {
        Some(text) => (plain, text.as_bytes().to_vec()),
        None => (encoded, STANDARD.decode(json[encoded][key].as_str()?).ok()?),
    };

    let location =
        entry.written.problem(&manifest.path.display().to_string(), &format!("{field}[{key}]"), String::new());
    Some(Map { content, location, origin })
}

fn items(list: &Value) -> std::slice::Iter<'_, Value> {
    list.as_array().map(Vec::as_slice).unwrap_or_default().iter()
}
