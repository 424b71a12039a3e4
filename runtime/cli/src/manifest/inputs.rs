//! The paths that `run`, `check`, `apply` and `bundle build` accept: manifests, directories of them, modules, and for
//! the first two also bundles.

use std::fs::{self, DirEntry, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use clap::Args;
use husk_api::Problem;
use serde_json::json;

use super::packed::Packed;
use super::{file_problem, hidden};

/// Extensions of the files that are read from a directory, as in kubectl.
const MANIFEST_EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];
/// Starts the first line of a manifest that is used instead of another. That file's name follows.
const ALTERNATIVE: &str = "# husk: alternative to ";
/// Maximum length of a name that is derived from a file's. It leaves room for a suffix within a DNS label.
const MAX_NAME: usize = 50;

/// The flag that selects the files of a directory.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct Depth {
    /// Also read subdirectories, recursively
    #[arg(short = 'R', long)]
    recursive: bool,
}

/// The use that a subcommand makes of its inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// They are run or checked on this machine. Only this purpose accepts bundles.
    Try,
    /// Their lifecycles are simulated.
    Simulate,
    /// Their objects are sent to an API server, or looked up there.
    Send,
    /// They are packed into a bundle. As in a static pod directory, hidden files are left out.
    Pack,
}

/// The files that a command line selects.
#[derive(Default)]
pub(crate) struct Inputs {
    pub(crate) files: Vec<PathBuf>,
    /// The archives and OCI image layouts, which have yet to be opened as bundles.
    pub(crate) bundles: Vec<PathBuf>,
    /// The directories that were listed.
    pub(crate) directories: Vec<PathBuf>,
    /// The files in them that are left out, because they have no object or are an alternative to another.
    pub(crate) skipped: Vec<PathBuf>,
    pub(crate) warnings: Vec<Problem>,
    pub(crate) errors: Vec<Problem>,
}

impl Inputs {
    /// Replaces each directory with its manifests, in the order of their names.
    pub(crate) fn find(paths: &[PathBuf], depth: Depth, purpose: Purpose) -> Self {
        let mut inputs = Self::default();
        for path in paths {
            if path.to_str().is_some_and(|path| path.starts_with("http://") || path.starts_with("https://")) {
                inputs.errors.push(file_problem(path, "URLs are not supported: pipe the manifest into `-`".into()));
            } else if path == Path::new("-") {
                inputs.files.push(path.clone());
            } else if cfg!(feature = "tools")
                && let Some(packed) = Packed::from_path(path)
            {
                inputs.add_packed(path, packed, purpose);
            } else if path.is_dir() {
                inputs.add_directory(path, depth, purpose);
            } else {
                inputs.files.push(path.clone());
            }
        }

        // A hidden file or directory that is also named is used after all.
        if cfg!(feature = "tools") && purpose == Purpose::Pack {
            let is_named = |file: &Path| hidden::is_hidden(file) && paths.iter().any(|path| is_same(path, file));
            inputs.warnings.retain(|warning| !is_named(Path::new(&warning.file)));
        }

        if let ([first, ..], [], [], []) = (paths, &*inputs.files, &*inputs.bundles, &*inputs.errors) {
            let message = "contains no .yaml, .yml or .json manifest: name a file, or add -R for subdirectories";
            inputs.errors.push(file_problem(first, message.into()));
        }
        inputs
    }

    fn add_packed(&mut self, path: &Path, packed: Packed, purpose: Purpose) {
        let remedy = match purpose {
            Purpose::Try if packed == Packed::Layout => return self.bundles.push(path.to_owned()),
            Purpose::Try | Purpose::Simulate => {
                "pass the manifests that it was built from, or start it with `husk run`"
            }
            Purpose::Send => "install it with `husk bundle import`, or remove it with `husk bundle rm`",
            Purpose::Pack => {
                "pass the manifests that it was built from, add code to it with `husk bundle migrate`, or list it under \
                 `bundles` of a card"
            }
        };
        self.errors.push(packed.rejection(path, remedy));
    }

    fn add_directory(&mut self, directory: &Path, depth: Depth, purpose: Purpose) {
        self.directories.push(directory.to_owned());
        let mut entries = match fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
            Ok(entries) => entries,
            Err(error) => return self.errors.push(file_problem(directory, format!("cannot be read: {error}"))),
        };
        entries.sort_by_key(DirEntry::file_name);

        for entry in entries {
            let path = entry.path();
            // Symlinks to directories are not followed, because they may form a cycle.
            let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());

            // The output of Cargo and of `bundle build` has JSON files of its own.
            let is_output = || ["CACHEDIR.TAG", "oci-layout"].iter().any(|tag| path.join(tag).exists());
            let is_omitted = cfg!(feature = "tools") && purpose == Purpose::Pack && hidden::is_hidden(&path);

            if is_directory && depth.recursive && !is_output() {
                match is_omitted {
                    true => self.omit_directory(&path, depth),
                    false => self.add_directory(&path, depth, purpose),
                }
            } else if !is_directory && has_extension(&path, &MANIFEST_EXTENSIONS) {
                match is_omitted {
                    true => self.warnings.push(hidden::omitted_file(&path)),
                    false => self.add_listed_file(path),
                }
            }
        }
    }

    /// Warns of the manifests that the other subcommands find in a hidden directory.
    fn omit_directory(&mut self, directory: &Path, depth: Depth) {
        let mut listed = Self::default();
        listed.add_directory(directory, depth, Purpose::Try);
        self.warnings.extend(hidden::omitted_directory(directory, &listed.files));
    }

    fn add_listed_file(&mut self, path: PathBuf) {
        // A pipe can be read only once, and the caller reports errors.
        let Some(Ok(text)) = path.is_file().then(|| read_text(&path)) else { return self.files.push(path) };

        let other = text.lines().next().and_then(|line| line.strip_prefix(ALTERNATIVE)).map(str::trim);
        if let Some(other) = other.filter(|other| path.with_file_name(other).is_file()) {
            let message = format!("is skipped, because it is an alternative to {other}: name this file to use it");
            self.warnings.push(file_problem(&path, message));
            self.skipped.push(path);
        } else if husk_api::written(&text, "").is_ok_and(|objects| objects.is_empty()) {
            self.skipped.push(path);
        } else {
            self.files.push(path);
        }
    }
}

fn is_same(one: &Path, other: &Path) -> bool {
    one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|own| extensions.iter().any(|extension| own == *extension))
}

/// Returns whether a path is that of an archive, an OCI image layout or a file for a microcontroller.
pub(crate) fn is_packed(path: &Path) -> bool {
    Packed::from_path(path).is_some()
}

/// Returns whether a path is that of a Wasm module.
pub(crate) fn is_module(path: &Path) -> bool {
    let has_magic = || {
        let mut magic = [0; 4];
        File::open(path).and_then(|mut file| file.read_exact(&mut magic)).is_ok() && magic == *b"\0asm"
    };

    // A pipe can be read only once.
    path.is_file() && (has_extension(path, &["wasm", "wat"]) || has_magic())
}

/// Returns a DNS label that resembles a file's name: `my-app` for `My_App.wasm`.
pub(crate) fn label(path: &Path) -> String {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let mut label = stem.replace(|character: char| !character.is_ascii_alphanumeric(), "-");
    label.truncate(MAX_NAME);

    Some(label.trim_matches('-')).filter(|label| !label.is_empty()).unwrap_or("app").to_owned()
}

/// Returns the text of a manifest in any supported encoding; `-` is standard input. A module stands for a pod that runs
/// it once.
pub(crate) fn read_text(path: &Path) -> Result<String, Problem> {
    if is_module(path) {
        let name = label(path);
        let image = format!("./{}", path.file_name().unwrap_or_default().display());
        let spec = json!({"restartPolicy": "Never", "containers": [{"name": name, "image": image}]});
        return Ok(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}).to_string());
    }

    let limit = u64::try_from(husk_api::MAX_BYTES).unwrap_or(u64::MAX);
    let mut bytes = Vec::new();
    let read = match path.to_str() {
        Some("-") => io::stdin().lock().take(limit + 1).read_to_end(&mut bytes),
        _ => File::open(path).and_then(|file| file.take(limit + 1).read_to_end(&mut bytes)),
    };

    let text = match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err("no such file: pass an existing manifest, directory or module".to_owned())
        }
        Err(error) => Err(format!("cannot be read: {error}")),
        Ok(_) if cfg!(feature = "tools") && Packed::from_head(&bytes).is_some() => {
            Err("is an archive, not a manifest: name a bundle's file on the command line".to_owned())
        }
        Ok(length) if length > husk_api::MAX_BYTES => {
            Err(format!("is longer than {limit} bytes: split it into several files"))
        }
        Ok(_) => husk_api::decode_text(&bytes).map(String::from).map_err(|error| error.to_string()),
    };
    text.map_err(|message| file_problem(path, message))
}
