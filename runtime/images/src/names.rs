//! Resolves `image:` names outside the store: to a file, a directory image, or an entry of the alias table.
//!
//! Manifests written for Linux name images like `registry.k8s.io/busybox:1.27.2`. The alias table maps them to a guest
//! that supports the same commands, if they name an official repository without a digest. A guest is a Wasm program that
//! is installed with Husk or embedded in it, such as `toolbox`.

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};

use husk_util::data_dir::owner_of;

use crate::builtin::{ALIASES, BuiltinImage};
use crate::reference::{InvalidName, Reference};

/// Built-in images whose names are also common for users' own images.
const GENERIC_NAMES: &[&str] = &["modbus", "mqtt-bridge"];

/// The locations of the official repositories of the well-known images, and of their public mirrors.
const OFFICIAL_PREFIXES: &[&str] = &[
    "docker.io/library",
    "gcr.io/google-containers",
    "gcr.io/google_containers",
    "k8s.gcr.io",
    "mirror.gcr.io",
    "mirror.gcr.io/library",
    "public.ecr.aws/docker/library",
    "registry-1.docker.io/library",
    "registry.hub.docker.com/library",
    "registry.k8s.io",
    "registry.k8s.io/e2e-test-images",
];

/// The end of each message about an image that is, or may be, one for Linux.
pub(crate) const NO_LINUX_IMAGES: &str = "Husk cannot run Linux images, only programs that are built for WebAssembly";

/// Environment variable that lists directories of guests.
const IMAGES_VARIABLE: &str = "HUSK_IMAGES";

/// Resolves image names to files on the node.
#[derive(Clone, Debug)]
pub struct ImageTable {
    /// User-defined mappings, keyed by the name as written, with or without registry and tag.
    user_mappings: BTreeMap<String, PathBuf>,
    /// Directories of guests. The first match wins.
    dirs: Vec<PathBuf>,
    /// Images embedded in the program. A guest of the same name in `dirs` takes precedence.
    builtin: &'static [BuiltinImage],
}

/// Reason why [`ImageTable::resolve`] found no file. A retry can help only after the file or the table has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    /// No mapping, built-in image or file has this name.
    #[error(
        "no image `{name}`: {}map it to a file with --image {}=PATH; {}",
        alias_hint(.0),
        short_name(.0),
        NO_LINUX_IMAGES,
        name = .0
    )]
    NotFound(String),
    /// The name stands for a path that does not exist. Holds a message that names the path.
    #[error("{0}")]
    MissingFile(String),
    /// The name is not a valid image reference. Holds the reason.
    #[error("{0}")]
    InvalidName(String),
}

/// Result of resolving a name before the store is consulted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Resolution {
    /// The user mapped the name to this file, or the name is a path.
    File(PathBuf),
    /// As `File`, but the path does not exist. Holds the error message.
    MissingFile(String),
    /// A name to look up in the store, and then with [`ImageTable::guest`].
    Name(Reference),
    /// The name is not a valid image reference, but may be a file name.
    InvalidReference {
        /// Why the name is invalid.
        invalid: String,
        /// The file of that name next to the manifest, if it exists.
        beside: Option<PathBuf>,
    },
}

impl ImageTable {
    /// Creates a table from user-defined mappings, which take precedence, and the guests installed on this machine.
    pub fn new(own: impl IntoIterator<Item = (String, PathBuf)>) -> Self {
        Self { user_mappings: own.into_iter().collect(), dirs: guest_dirs(), builtin: BuiltinImage::all() }
    }

    /// Returns whether an image name has the form of a path.
    pub fn is_path(image: &str) -> bool {
        let names_module = [".wasm", ".wat"].iter().any(|suffix| image.ends_with(suffix));
        image.starts_with(['.', '/']) || names_module
    }

    /// Returns whether a user-defined mapping applies to a name.
    pub fn is_mapped(&self, image: &str) -> bool {
        self.user_mapping(image).is_some()
    }

    /// Returns the user-defined mapping for a name.
    pub(crate) fn user_mapping(&self, image: &str) -> Option<&PathBuf> {
        [image, without_tag(image), short_name(image)].into_iter().find_map(|key| self.user_mappings.get(key))
    }

    /// Resolves a name. `base` is the directory of the manifest.
    pub(crate) fn classify(&self, image: &str, base: &Path) -> Resolution {
        if let Some(path) = self.user_mapping(image) {
            return existing(path.clone(), image);
        }
        if Self::is_path(image) {
            return existing(base.join(image), image);
        }
        match image.parse() {
            Ok(reference) => Resolution::Name(reference),
            Err(error) => {
                Resolution::InvalidReference { invalid: InvalidName::to_string(&error), beside: beside(image, base) }
            }
        }
    }

    /// Returns the file or directory that a name resolves to without a store.
    ///
    /// The path of a built-in image is valid only in this process.
    pub fn resolve(&self, image: &str, base: &Path) -> Result<PathBuf, ResolveError> {
        match self.classify(image, base) {
            Resolution::File(path) => Ok(path),
            Resolution::Name(_) => self.guest(image, base).map_err(|_| ResolveError::NotFound(image.to_owned())),
            Resolution::MissingFile(message) => Err(ResolveError::MissingFile(message)),
            Resolution::InvalidReference { invalid, .. } => Err(ResolveError::InvalidName(invalid)),
        }
    }

    /// Returns the guest or built-in image of that name, or a file beside the manifest, or a message for the user.
    pub(crate) fn guest(&self, image: &str, base: &Path) -> Result<PathBuf, String> {
        // Only a well-known name hides the user's own file: `web` beside the manifest is not the built-in `web`.
        if alias(image).is_none() && self.find_in_dirs(image).is_none() {
            return beside(image, base).map_or_else(|| self.guest_of_node(image), Ok);
        }
        self.guest_of_node(image).or_else(|message| beside(image, base).ok_or(message))
    }

    /// Like [`guest`](Self::guest), but ignores files beside the manifest.
    pub(crate) fn guest_of_node(&self, image: &str) -> Result<PathBuf, String> {
        match (self.find_in_dirs(image), self.builtin(image)) {
            (Some(path), _) => Ok(path),
            (None, Some(builtin)) => builtin.path(),
            (None, None) => Err(self.not_found_message(image)),
        }
    }

    /// Returns the built-in image that `image` names.
    ///
    /// A well-known name matches with any tag. An image's own name must match exactly, so that
    /// `registry.example.com/web:1.0` is pulled and not mistaken for the built-in `web`.
    pub fn builtin(&self, image: &str) -> Option<&'static BuiltinImage> {
        let name = alias(image).unwrap_or(image);
        self.builtin.iter().find(|builtin| builtin.name() == name)
    }

    fn find_in_dirs(&self, image: &str) -> Option<PathBuf> {
        let guest = alias(image).unwrap_or_else(|| short_name(image));

        // A guest directory matches any registry and tag, and precedes the user's files. The copy of a built-in image
        // in Husk's build directory must not hide `registry.example.com/modbus` in that way.
        let skips_build = former_alias(image).is_some()
            || GENERIC_NAMES.contains(&guest) && (image != guest || self.builtin(image).is_some());
        self.dirs.iter().filter(|dir| !(skips_build && is_build_output(dir))).find_map(|dir| guest_in(dir, guest))
    }

    /// Returns the names that need no path: the aliases, then the user-defined ones.
    fn names(&self) -> Vec<&str> {
        ALIASES.iter().map(|(alias, _)| *alias).chain(self.user_mappings.keys().map(String::as_str)).collect()
    }

    fn not_found_message(&self, image: &str) -> String {
        let known = self.names().join(", ");
        if let Some(guest) = alias(image) {
            return format!(
                "`{image}` means the guest `{guest}`, which is not built into this program: run `cargo xtask guests`, \
                 or set {IMAGES_VARIABLE} to a directory that contains {guest}.wasm"
            );
        }
        format!(
            "no image `{image}`: not in the store, not a file beside the manifest and not a known name ({known}); \
             {}map it to a file with --image {}=PATH, or import it with `husk image import`; {NO_LINUX_IMAGES}",
            alias_hint(image),
            short_name(image)
        )
    }
}

/// Returns the guest that stands for a well-known image. Another repository, or a digest, may stand for any program.
fn alias(image: &str) -> Option<&'static str> {
    let guest = similar_guest(image)?;
    let reference = image.parse::<Reference>().ok().filter(|reference| reference.digest().is_none())?;
    let (prefix, _) = reference.repository().rsplit_once('/')?;

    (OFFICIAL_PREFIXES.contains(&prefix) || rancher_copy(image).is_some()).then_some(guest)
}

/// Returns the guest that stood for an image before Husk 0.7, if it no longer does.
pub fn former_alias(image: &str) -> Option<&'static str> {
    similar_guest(image).filter(|_| alias(image).is_none())
}

/// Returns the name of the guest that an image is named after, in any repository.
pub fn guest_name(image: &str) -> &str {
    similar_guest(image).unwrap_or_else(|| short_name(image))
}

/// Returns the guest for the well-known name with which a repository ends.
fn similar_guest(image: &str) -> Option<&'static str> {
    let name = rancher_copy(image).unwrap_or_else(|| short_name(image));
    ALIASES.iter().find(|(alias, _)| *alias == name).map(|(_, guest)| *guest)
}

/// Returns the original name of one of Rancher's copies, such as `rancher/mirrored-library-busybox`. k3s and RKE2 use
/// them for their default StorageClass, from the registry that the cluster is configured with.
fn rancher_copy(image: &str) -> Option<&str> {
    without_tag(image).rsplit_once("rancher/mirrored-").map(|(_, name)| name.trim_start_matches("library-"))
}

/// Returns the first remedy for a missing image that resembles an alias, or an empty string.
fn alias_hint(image: &str) -> String {
    former_alias(image).map(|guest| format!("write `{guest}` for the built-in image, or ")).unwrap_or_default()
}

fn existing(path: PathBuf, image: &str) -> Resolution {
    match path.exists() {
        true => Resolution::File(path),
        false => Resolution::MissingFile(format!("no image `{image}`: {} does not exist", path.display())),
    }
}

/// Returns the file of this name in the manifest's directory, if it exists.
fn beside(image: &str, base: &Path) -> Option<PathBuf> {
    let is_valid = !image.is_empty() && !image.chars().any(char::is_control);
    Some(base.join(image)).filter(|path| is_valid && path.exists())
}

/// Returns whether the file of this name in `base` is, contains, or is reached through the agent's own state.
///
/// The data directory is the `base` of API pods, so a name such as `volumes` would otherwise expose other pods' files.
pub(crate) fn is_agent_state(image: &str, base: &Path, data_dir: &Path) -> bool {
    let overlaps_state = |path: PathBuf| {
        let Ok(entries) = data_dir.read_dir() else { return path.starts_with(data_dir) };
        let own = entries.map_while(Result::ok).filter(|entry| entry.file_name().to_str().and_then(owner_of).is_some());
        let mut entries = own.filter_map(|entry| entry.path().canonicalize().ok());
        entries.any(|entry| path.starts_with(&entry) || entry.starts_with(&path))
    };
    let path = base.join(image);
    path.ancestors().take_while(|step| *step != base).filter_map(|step| step.canonicalize().ok()).any(overlaps_state)
}

/// Returns whether `dir` is the output of `cargo xtask guests`, which contains Cargo's build directory.
fn is_build_output(dir: &Path) -> bool {
    dir.join("build/wasm32-wasip2").is_dir()
}

fn guest_in(dir: &Path, guest: &str) -> Option<PathBuf> {
    [format!("{guest}.wasm"), guest.to_owned()].into_iter().map(|name| dir.join(name)).find(|path| path.exists())
}

/// Strips the tag and digest: `registry.k8s.io/library/busybox:1.28@sha256:…` → `registry.k8s.io/library/busybox`.
fn without_tag(image: &str) -> &str {
    let image = image.split('@').next().unwrap_or(image);
    match image.rsplit_once(':') {
        // A colon before a slash belongs to the registry's port.
        Some((name, tag)) if !tag.contains('/') => name,
        _ => image,
    }
}

/// Returns the last path component without tag or digest: `registry.k8s.io/library/busybox:1.28` → `busybox`.
fn short_name(image: &str) -> &str {
    let name = without_tag(image);
    name.rsplit('/').next().unwrap_or(name)
}

/// Returns the directories to search for guests: those in `HUSK_IMAGES`, next to the binary, and in the build directory
/// that contains the binary.
fn guest_dirs() -> Vec<PathBuf> {
    let from_env =
        env::var_os(IMAGES_VARIABLE).into_iter().flat_map(|paths| env::split_paths(&paths).collect::<Vec<_>>());
    let exe = env::current_exe().ok();
    let beside = exe.iter().filter_map(|exe| exe.parent()).flat_map(|bin| {
        [bin.join("guests"), bin.join("../guests"), bin.join("../share/husk/guests"), bin.join("../../guests")]
    });
    from_env.chain(beside).filter(|dir| dir.is_dir()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(dir: &Path) -> ImageTable {
        for guest in ["toolbox", "web"] {
            std::fs::write(dir.join(format!("{guest}.wasm")), b"").expect("written");
        }
        let own = BTreeMap::from([("redis".to_owned(), dir.join("web.wasm"))]);
        ImageTable { user_mappings: own, dirs: vec![dir.to_owned()], builtin: &[] }
    }

    /// Returns the content of the file that `image` resolves to, with three built-in images and these guest directories.
    fn resolve(image: &str, base: &Path, dirs: &[&Path]) -> Result<String, String> {
        static BUILTIN: &[BuiltinImage] = &[
            BuiltinImage::new("modbus", b"built-in modbus"),
            BuiltinImage::new("toolbox", b"built-in toolbox"),
            BuiltinImage::new("web", b"built-in web"),
        ];
        let dirs = dirs.iter().map(|dir| dir.to_path_buf()).collect();
        let table = ImageTable { user_mappings: BTreeMap::new(), dirs, builtin: BUILTIN };
        table
            .resolve(image, base)
            .map_err(|error| error.to_string())
            .map(|path| std::fs::read_to_string(path).expect("readable"))
    }

    #[test]
    fn builtin_matches_aliases_and_its_exact_name() {
        let base = tempfile::tempdir().expect("a directory");
        for image in ["nginx", "registry.k8s.io/nginx:1.27", "web"] {
            assert_eq!(resolve(image, base.path(), &[]).as_deref(), Ok("built-in web"), "{image}");
        }

        let pinned = format!("httpd:2.4@sha256:{}", "0".repeat(64));
        for image in
            ["web:1.0", "registry.example.com/web", "registry.example.com/acme/nginx:2.0", "acme/busybox", &pinned]
        {
            assert!(resolve(image, base.path(), &[]).is_err(), "{image}");
        }
    }

    #[test]
    fn user_files_take_precedence_over_builtin() {
        let (base, guests) = (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
        std::fs::write(guests.path().join("toolbox.wasm"), "from a guest directory").expect("written");
        std::fs::write(base.path().join("web"), "beside the manifest").expect("written");
        let resolve = |image| resolve(image, base.path(), &[guests.path()]).expect(image);
        assert_eq!(resolve("busybox"), "from a guest directory");
        assert_eq!(resolve("web"), "beside the manifest");
        assert_eq!(resolve("nginx"), "built-in web");
    }

    #[test]
    fn build_directory_does_not_hide_users_modbus() {
        let base = tempfile::tempdir().expect("a directory");
        let guests = tempfile::tempdir().expect("a directory");
        let resolve = |image| resolve(image, base.path(), &[guests.path()]);
        std::fs::write(guests.path().join("modbus.wasm"), "guest").expect("written");
        assert_eq!(resolve("modbus:1.0").as_deref(), Ok("guest"));

        std::fs::create_dir_all(guests.path().join("build/wasm32-wasip2")).expect("created");
        assert!(resolve("registry.example.com/modbus:1.0").is_err());
        assert_eq!(resolve("modbus").as_deref(), Ok("built-in modbus"));

        std::fs::write(base.path().join("modbus"), "beside the manifest").expect("written");
        assert_eq!(resolve("modbus").as_deref(), Ok("beside the manifest"));
    }

    #[test]
    fn aliases_match_official_repositories() {
        let dir = tempfile::tempdir().expect("temp dir");
        let table = table(dir.path());
        for (image, guest) in [
            ("busybox", "toolbox"),
            ("busybox:1.28", "toolbox"),
            ("rancher/mirrored-library-busybox:1.36.1", "toolbox"),
            ("registry.k8s.io/busybox:1.27.2", "toolbox"),
            ("public.ecr.aws/docker/library/alpine:latest", "toolbox"),
            ("index.docker.io/library/alpine", "toolbox"),
            ("toolbox", "toolbox"),
        ] {
            assert!(matches!(table.classify(image, dir.path()), Resolution::Name(_)), "{image}");
            let found = table.guest(image, dir.path()).expect(image);
            assert_eq!(found, dir.path().join(format!("{guest}.wasm")), "{image}");
        }
        let own = table.classify("example.com/redis:7", dir.path());
        assert_eq!(own, Resolution::File(dir.path().join("web.wasm")));
    }

    #[test]
    fn paths_are_relative_to_the_manifest() {
        let dir = tempfile::tempdir().expect("temp dir");
        let table = table(dir.path());
        let place = |image: &str| table.classify(image, dir.path());
        assert!(matches!(place("./web.wasm"), Resolution::File(_)));
        assert!(matches!(place("web.wasm"), Resolution::File(_)));
        assert!(matches!(place("./gone.wasm"), Resolution::MissingFile(m) if m.contains("gone.wasm")));
    }

    #[test]
    fn agent_state_is_distinguished_from_user_files() {
        let dir = tempfile::tempdir().expect("temp dir");
        let data = dir.path();
        for name in ["volumes/claim", "app/volumes"] {
            std::fs::create_dir_all(data.join(name)).expect("created");
        }
        for image in ["volumes", "volumes/claim", "app/..", "app/../volumes"] {
            assert!(is_agent_state(image, data, data), "{image}");
        }
        assert!(!is_agent_state("app", data, data));
        assert!(!is_agent_state("volumes", &data.join("app"), data));
    }

    #[test]
    fn missing_image_error_suggests_a_remedy() {
        let dir = tempfile::tempdir().expect("temp dir");
        let table = table(dir.path());
        let error = |image: &str| table.guest(image, dir.path()).expect_err(image);
        assert!(error("mysql:8").contains("--image mysql=PATH"));
        assert!(error("acme/nginx").contains("write `web`"));
        assert!(error("pause:3.9").contains("cargo xtask guests"));
        assert!(matches!(table.classify("a b", dir.path()), Resolution::InvalidReference { beside: None, .. }));
        std::fs::write(dir.path().join("My App"), b"").expect("written");
        assert!(matches!(table.classify("My App", dir.path()), Resolution::InvalidReference { beside: Some(_), .. }));
    }
}
