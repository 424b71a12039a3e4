//! Splits a manifest file into static pods and objects for the API.

use std::path::Path;
use std::sync::Arc;

use husk_api::bundle::{Claim, name_of_file};
use husk_api::manifest::{Audience, Classes, Entry, Reader, Strictness, content_digest};
use husk_api::static_pod::{self, Source, StaticPod};
use husk_api::{Gates, Problem};
use husk_apiserver::{ManifestKinds, to_stored_version};
use husk_images::ImageTable;
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::FileObject;

/// Maximum number of names that are remembered from an invalid file.
const MAX_MENTIONED: usize = 1024;
/// Maximum length of an object's name.
const MAX_NAME: usize = 253;

/// The static pods and the other objects of a file.
pub(crate) type Contents = (Vec<StaticPod>, Vec<Arc<FileObject>>);

/// Returns the contents of a manifest, or all its errors. Warnings are logged.
pub(crate) fn read(
    source: &Source<'_>,
    node_name: &str,
    gates: &Gates,
    strictness: Strictness,
) -> Result<Contents, Vec<Problem>> {
    let path = source.path.display().to_string();
    let mut manifest =
        Reader::new(Some(&ManifestKinds), Audience::Agent, *gates).with_strictness(strictness).read(source.text, &path);
    if strictness == Strictness::Strict {
        manifest.errors.extend(static_pod::token_errors(&manifest, &path));
    }

    let pods = static_pod::from_manifest(&manifest, source, node_name, gates)?;
    let mut warnings = manifest.all_warnings();
    let mut classes = Classes::with_static_pods();
    classes.add(&manifest, &path);
    classes.remove_warnings(&mut warnings);
    let mut objects = Vec::new();
    for entry in manifest.entries.iter().filter(|entry| entry.kind != "Pod") {
        let key = static_pod::images_key(entry);
        let Claim::Rank(rank) = source.head().claim(&key) else { continue };

        // An object must have only one key, in whichever version it is written.
        let mut object = to_stored_version(entry.named_json());
        let Some(resource) = ManifestKinds::resource_of(&object) else {
            warnings.push(entry.written.problem(&path, "kind", "it is skipped: this agent does not serve it".into()));
            continue;
        };
        for (parent, field, reason) in IGNORED_FIELDS {
            if object.get_mut(parent).and_then(|parent| parent.as_object_mut()?.remove(field)).is_some() {
                let message = format!("it has no effect in a manifest directory or a bundle: {reason}");
                warnings.push(entry.written.problem(&path, &format!("{parent}.{field}"), message));
            }
        }
        make_images_absolute(&mut object, source.path);
        if entry.kind == "Secret" {
            encode_string_data(&mut object);
        }
        source.annotate_template(entry, &mut object);
        let json = object.to_string();
        objects.push(Arc::new(FileObject {
            key: resource.key(&entry.namespace, &entry.name),
            file: source.file.to_owned(),
            digest: content_digest(&json),
            rank: name_of_file(source.file).map(|_| rank),
            images: source.head().images_digest(&key).map(str::to_owned),
            json,
            location: entry.written.problem(&path, "", String::new()),
        }));
    }
    static_pod::log_warnings(&warnings);
    Ok((pods, objects))
}

/// Fields that would make a controller delete an object again each time it is recreated from its file.
const IGNORED_FIELDS: [(&str, &str, &str); 2] = [
    ("metadata", "ownerReferences", "the file owns the object"),
    (
        "spec",
        "ttlSecondsAfterFinished",
        "the Job is kept for as long as the file defines it, so that it runs only once",
    ),
];

/// Resolves image paths against the directory of the manifest, as for a static pod.
fn make_images_absolute(object: &mut Value, manifest: &Path) {
    let dir = manifest.parent().unwrap_or(Path::new(""));
    Entry::visit_images(object, &mut |_, image| {
        if let (true, Ok(path)) = (ImageTable::is_path(image), std::path::absolute(dir.join(&*image))) {
            *image = path.display().to_string();
        }
    });
}

/// Moves `stringData` into `data`. Otherwise a key that is removed from the file would stay in the Secret.
fn encode_string_data(secret: &mut Value) {
    let Some(Value::Object(strings)) = secret.as_object_mut().and_then(|secret| secret.remove("stringData")) else {
        return;
    };
    for (key, value) in strings {
        secret["data"][key] = json!(ByteString(value.as_str().unwrap_or_default().into()));
    }
}

/// Returns the values of all `name` keys in a text that cannot be parsed or is not valid.
pub(crate) fn mentioned_names(text: &str) -> Vec<String> {
    let is_separator = |c: char| c.is_whitespace() || "{}[],\"'".contains(c);
    let words = || text.split(is_separator).filter(|word| !word.is_empty() && *word != ":");
    let names =
        words().zip(words().skip(1)).filter(|(key, name)| matches!(*key, "name" | "name:") && name.len() <= MAX_NAME);
    names.take(MAX_MENTIONED).map(|(_, name)| name.to_owned()).collect()
}
