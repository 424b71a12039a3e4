//! Built-in images: Wasm modules embedded in the running program.

mod file;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use husk_engine::{Image, ImageConfig, ImageError};

use self::file::ModuleFile;
use crate::digest::Digest;

/// Well-known image names and the guests that replace them. `--image NAME=PATH` adds further mappings.
pub(super) const ALIASES: &[(&str, &str)] =
    &[("alpine", "toolbox"), ("busybox", "toolbox"), ("httpd", "web"), ("nginx", "web"), ("pause", "pause")];

static REGISTERED: OnceLock<&'static [BuiltinImage]> = OnceLock::new();

/// The files by image name. They stay open until the process exits, so their paths remain valid.
static FILES: Mutex<BTreeMap<&'static str, (BuiltinImage, ModuleFile)>> = Mutex::new(BTreeMap::new());

/// A Wasm module that is embedded in the program and available as an image without a file or a registry.
#[derive(Clone, Copy)]
pub struct BuiltinImage {
    name: &'static str,
    module: &'static [u8],
}

impl BuiltinImage {
    /// Creates an image from its name and its module in binary form.
    pub const fn new(name: &'static str, module: &'static [u8]) -> Self {
        Self { name, module }
    }

    /// Makes `images` available to every [`ImageTable`](super::ImageTable) of this process. Only the first call has an
    /// effect.
    pub fn register(images: &'static [Self]) {
        REGISTERED.get_or_init(|| images);
    }

    /// Returns the registered images.
    pub fn all() -> &'static [Self] {
        REGISTERED.get().copied().unwrap_or_default()
    }

    /// Returns the name of the image, such as `toolbox`.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the well-known names that resolve to this image, such as `busybox`.
    pub fn aliases(&self) -> impl Iterator<Item = &'static str> {
        ALIASES.iter().filter(|(_, guest)| *guest == self.name).map(|(alias, _)| *alias)
    }

    /// Returns the module in binary form.
    pub fn module(&self) -> &'static [u8] {
        self.module
    }

    /// Returns the digest of the module, which is the `imageID` of its containers.
    pub fn digest(&self) -> Digest {
        Digest::of(self.module)
    }

    /// Returns a path from which this process can read the module.
    pub(super) fn path(&self) -> Result<PathBuf, String> {
        let mut files = files();
        if let Some((_, file)) = files.get(self.name) {
            return Ok(file.path.clone());
        }
        let file = ModuleFile::create(self.name, self.module).map_err(|error| {
            let name = self.name;
            format!("cannot open the built-in image `{name}`: {error}; it needs {}", ModuleFile::NEEDS)
        })?;
        let path = file.path.clone();
        files.insert(self.name, (*self, file));
        Ok(path)
    }

    /// Returns the image for which [`path`](Self::path) returned `path`.
    fn from_path(path: &Path) -> Option<Self> {
        files().values().find(|(_, file)| file.path == path).map(|(image, _)| *image)
    }
}

impl std::fmt::Debug for BuiltinImage {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("BuiltinImage").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Opens the image at `path`. A built-in image gets its own name as `argv[0]`, not the number of its file descriptor.
pub(super) fn open(path: &Path) -> Result<Image, ImageError> {
    let name = BuiltinImage::from_path(path).map(|image| image.name.to_owned()).unwrap_or_default();
    Image::open_with(path, ImageConfig { name, ..ImageConfig::default() })
}

/// Returns a path to import `path` from: a copy named `NAME.wasm` in `directory` for a built-in image, because the
/// store records the file name, and otherwise `path` itself.
pub(crate) fn importable(path: &Path, directory: &Path) -> io::Result<PathBuf> {
    let Some(image) = BuiltinImage::from_path(path) else { return Ok(path.to_owned()) };
    let copy = directory.join(format!("{}.wasm", image.name));
    fs::write(&copy, image.module)?;
    Ok(copy)
}

fn files() -> MutexGuard<'static, BTreeMap<&'static str, (BuiltinImage, ModuleFile)>> {
    FILES.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY_MODULE: &[u8] = b"\0asm\x01\0\0\0";

    #[test]
    fn opens_under_its_own_name() {
        let builtin = BuiltinImage::new("named", EMPTY_MODULE);
        let image = open(&builtin.path().expect("a path")).expect("an image");
        assert_eq!((image.entry_name(), image.id()), ("named", builtin.digest().to_string().as_str()));
    }

    #[test]
    fn file_is_created_once_and_is_immutable() {
        let builtin = BuiltinImage::new("sealed", EMPTY_MODULE);
        let path = builtin.path().expect("a path");
        assert_eq!(builtin.path().as_ref(), Ok(&path));
        assert!(fs::write(&path, "changed").is_err());
        assert_eq!(fs::read(&path).expect("readable"), EMPTY_MODULE);
    }
}
