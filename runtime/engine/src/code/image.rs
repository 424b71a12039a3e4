//! Images: a Wasm file, or a directory with modules and files.
//!
//! In a directory, the file `entrypoint` names the entry module: a path relative to the directory, followed by default
//! arguments, separated by spaces. Without that file the directory must contain exactly one module. Other modules can
//! be run by name, and are looked up along `PATH`.

mod command;
mod error;
mod file;
mod imports;
pub(crate) mod literals;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use husk_compiler::working_dir::keep_release_1_conventions;
use husk_util::hex;

pub(crate) use self::command::Search;
#[cfg(target_os = "linux")]
pub(crate) use self::command::follow_symlinks;
use self::command::program_name;
pub use self::error::ImageError;
use self::file::{declared_commands, is_module, read, read_bounded};
use super::translated::is_translated_code;
use crate::code::sha256::Sha256;

/// Search path for commands when the container has no `PATH`.
pub(crate) const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Description of a module without an entry point.
pub(crate) const NO_START: &str = "it exports no function `_start` without parameters and results";
/// Description of a component without an entry point.
pub(crate) const NO_RUN: &str = "it exports no `wasi:cli/run` and no `wasi:http/incoming-handler`";

/// The file of a directory image that names its entry module.
const ENTRYPOINT: &str = "entrypoint";

/// Maximum directory depth that is searched for modules.
const MAX_DEPTH: usize = 8;

/// Maximum size of the `entrypoint` file, in bytes.
const MAX_ENTRYPOINT: u64 = 64 << 10;

/// Image metadata, corresponding to the configuration of an OCI image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageConfig {
    /// Program name for a single-file image. If empty, the file's name is used.
    pub name: String,
    /// `Entrypoint`: a module of the image, followed by fixed arguments. If empty, [`cmd`](Self::cmd) or the image's
    /// files determine the entry module.
    pub entrypoint: Vec<String>,
    /// `Cmd`: default arguments, used unless the container specifies its own.
    pub cmd: Vec<String>,
    /// `Env`.
    pub env: Vec<(String, String)>,
    /// `WorkingDir`.
    pub working_dir: Option<String>,
    /// `User`, unparsed.
    pub user: Option<String>,
    /// Precompiled code for the image's modules. Of several entries for one module, the first that loads is used.
    pub code: Vec<PrecompiledCode>,
}

/// Code for a module that was compiled elsewhere. It runs without further checks, so the caller must have verified its
/// origin, for example by a signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrecompiledCode {
    /// SHA-256 of the module.
    pub module: [u8; 32],
    /// Path of the code file, which must be writable only by the current user and root.
    pub path: PathBuf,
    /// SHA-256 of the code.
    pub digest: [u8; 32],
}

/// A program with its files. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Image(Arc<Inner>);

#[derive(Clone, Debug)]
struct Inner {
    /// Canonical path of the directory, for a directory image.
    root: Option<PathBuf>,
    entry: Entry,
    env: Vec<(String, String)>,
    working_dir: Option<String>,
    user: Option<String>,
    stop_signal: Option<String>,
    /// Modules of a directory image by their path in the image, `/bin/tool.wasm`.
    modules: BTreeMap<String, ModuleFile>,
    id: String,
}

/// The module and arguments that run unless the container overrides them.
#[derive(Clone, Debug)]
struct Entry {
    module: ModuleFile,
    /// `argv[0]` and the fixed arguments.
    command: Vec<String>,
    /// Arguments used if the container specifies none.
    default_args: Vec<String>,
    /// Whether `Cmd` is the whole command line, so that a container's `args` can name another program.
    cmd_is_command: bool,
}

impl Entry {
    /// Returns the entry of a module that the configuration does not name.
    fn unnamed(module: ModuleFile, default_args: Vec<String>) -> Self {
        Self { command: vec![module.name.clone()], module, default_args, cmd_is_command: false }
    }

    /// Returns the entry of the module that `Entrypoint` names or, if that is empty, the first word of `Cmd`.
    fn named(module: ModuleFile, config: &ImageConfig) -> Self {
        let (mut command, mut default_args) = (config.entrypoint.clone(), config.cmd.clone());
        let cmd_is_command = command.is_empty();
        command.extend(default_args.drain(..usize::from(cmd_is_command)));
        Self { module, command, default_args, cmd_is_command }
    }
}

/// A module of an image.
#[derive(Clone, Debug)]
pub(crate) struct ModuleFile {
    pub(crate) path: PathBuf,
    /// Name that the guest sees as `argv[0]`, such as `toolbox` for `toolbox.wasm`.
    pub(crate) name: String,
    /// Size of the binary, in bytes.
    pub(crate) size: u64,
    /// SHA-256 of the file.
    pub(crate) digest: [u8; 32],
    /// Identifies the module's compiled code. It equals `digest` unless the module keeps the conventions of release 1.
    pub(crate) key: [u8; 32],
    /// The commands that a multi-call module declares, one per line.
    commands: Arc<str>,
    /// The precompiled code that the image includes, in order of preference.
    pub(crate) code: Arc<[PrecompiledCode]>,
    /// SHA-256 of the preferred code, if that has been translated from bytecode.
    pub(crate) translation: Option<[u8; 32]>,
    /// Whether it imports or exports an interface of WASI 0.3.
    uses_p3: bool,
    /// The export that only Spin can call, if that is its entry point.
    spin_trigger: Option<Arc<str>>,
}

impl Image {
    /// Maximum size of a module, in bytes.
    pub const MAX_MODULE: u64 = file::MAX_MODULE;

    /// Reads a module file, converting it from the text format if necessary.
    pub fn read_module(path: impl AsRef<Path>) -> Result<Vec<u8>, ImageError> {
        read(path.as_ref())
    }

    /// Opens a `.wasm` file, a `.wat` file or a directory image, and performs basic format checks.
    /// [`Engine::prepare`](crate::Engine::prepare) validates it in full.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, ImageError> {
        Self::open_with(path, ImageConfig::default())
    }

    /// Opens a file or directory image with the given configuration.
    pub fn open_with(path: impl AsRef<Path>, config: ImageConfig) -> Result<Self, ImageError> {
        let path = path.as_ref();
        let metadata = fs::metadata(path).map_err(|error| unreadable(path, error))?;
        if metadata.is_dir() { Self::open_directory(path, config) } else { Self::open_file(path, config) }
    }

    fn open_file(path: &Path, config: ImageConfig) -> Result<Self, ImageError> {
        let mut module = ModuleFile::open(path, &config.code)?;
        if !config.name.is_empty() {
            module.name.clone_from(&config.name);
        }
        let id = format!("sha256:{}", hex(&module.digest));
        let names_module = |word: &String| program_name(word) == module.name || word.ends_with(".wasm");
        let entry = match !config.entrypoint.is_empty() || config.cmd.first().is_some_and(names_module) {
            true => Entry::named(module, &config),
            false => Entry::unnamed(module, config.cmd),
        };
        let (env, working_dir, user) = (config.env, config.working_dir, config.user);
        Ok(Self(Arc::new(Inner {
            root: None,
            entry,
            env,
            working_dir,
            user,
            stop_signal: None,
            modules: BTreeMap::new(),
            id,
        })))
    }

    fn open_directory(path: &Path, config: ImageConfig) -> Result<Self, ImageError> {
        let root = path.canonicalize().map_err(|error| unreadable(path, error))?;
        let mut modules = BTreeMap::new();
        collect(&root, &root, MAX_DEPTH, &config.code, &mut modules)?;
        let entry = match configured_entry(path, &root, &config, &modules)? {
            Some(entry) => entry,
            None => {
                let (module, default_args) = default_entry(path, &root, &modules)?;
                let default_args = if config.cmd.is_empty() { default_args } else { config.cmd };
                Entry::unnamed(module, default_args)
            }
        };
        let mut hash = Sha256::default();
        for (name, module) in &modules {
            hash.update(name);
            hash.update([0]);
            hash.update(module.digest);
        }
        let id = format!("sha256:{}", hex(&hash.finalize()));
        let (env, working_dir, user) = (config.env, config.working_dir, config.user);
        Ok(Self(Arc::new(Inner { root: Some(root), entry, env, working_dir, user, stop_signal: None, modules, id })))
    }

    /// Returns the default user for the image's containers, unparsed: `USER[:GROUP]`.
    pub fn user(&self) -> Option<&str> {
        self.0.user.as_deref()
    }

    /// Returns the image with this `StopSignal`, a name such as `SIGQUIT` or a number.
    #[must_use]
    pub fn with_stop_signal(mut self, signal: Option<String>) -> Self {
        Arc::make_mut(&mut self.0).stop_signal = signal;
        self
    }

    /// Returns the signal that stops the image's containers unless they specify one.
    pub fn stop_signal(&self) -> Option<&str> {
        self.0.stop_signal.as_deref()
    }

    /// Returns the digest of the image's modules (`imageID`): `sha256:` followed by 64 hexadecimal digits.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// Returns whether a module of the image imports or exports an interface of WASI 0.3.
    pub fn uses_p3(&self) -> bool {
        self.modules().any(|module| module.uses_p3)
    }

    /// Returns the cause and the remedy if the entry module needs an option that this build lacks.
    pub fn missing_option(&self) -> Option<String> {
        missing_p3().filter(|_| self.0.entry.module.uses_p3)
    }

    /// Returns the name of the entry module, without `.wasm`.
    pub fn entry_name(&self) -> &str {
        &self.0.entry.module.name
    }

    /// Returns the image's environment, which a container's environment extends.
    pub(crate) fn env(&self) -> &[(String, String)] {
        &self.0.env
    }

    /// Returns the default working directory.
    pub(crate) fn working_dir(&self) -> Option<&str> {
        self.0.working_dir.as_deref()
    }

    /// Returns the directory of a directory image.
    pub fn root(&self) -> Option<&Path> {
        self.0.root.as_deref()
    }

    /// Returns the path and SHA-256 (as in [`PrecompiledCode`]) of each module, starting with the entry module.
    pub fn module_files(&self) -> impl Iterator<Item = (&Path, [u8; 32])> {
        self.modules().map(|module| (&*module.path, module.digest))
    }

    /// Returns the binary module and the `argv` that a container with this `command` and `args` would run.
    ///
    /// # Errors
    /// Fails if the module's file cannot be read or has changed.
    pub fn program(&self, command: &[String], args: &[String]) -> Result<(Vec<u8>, Vec<String>), ImageError> {
        let (module, argv) = self.resolve(command, args, self.search());
        Ok((module.read()?, argv))
    }

    /// Returns the image with the modules of these digests marked as precompiled by release 1. If the node has to compile
    /// them, they keep the conventions of that release.
    #[must_use]
    pub fn with_release_1_modules(mut self, digests: &[[u8; 32]]) -> Self {
        let Inner { entry, modules, .. } = Arc::make_mut(&mut self.0);
        for module in modules.values_mut().chain([&mut entry.module]).filter(|module| digests.contains(&module.digest))
        {
            module.key = release_1_key(&module.digest);
        }
        self
    }

    /// Returns all modules, starting with the entry module.
    pub(crate) fn modules(&self) -> impl Iterator<Item = &ModuleFile> {
        let entry = &self.0.entry.module;
        std::iter::once(entry).chain(self.0.modules.values().filter(move |module| module.digest != entry.digest))
    }
}

/// Returns the key of a module's code if that keeps the conventions of release 1.
pub(crate) fn release_1_key(digest: &[u8; 32]) -> [u8; 32] {
    Sha256::digest(&[&digest[..], b"release 1"].concat())
}

impl ModuleFile {
    fn open(path: &Path, code: &[PrecompiledCode]) -> Result<Self, ImageError> {
        let bytes = read(path)?;
        let (digest, commands) = (Sha256::digest(&bytes), declared_commands(&bytes).unwrap_or_default().into());
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let code: Arc<[_]> = code.iter().filter(|code| code.module == digest).cloned().collect();

        // Unreadable code is reported when it is loaded.
        let is_translated =
            |path: &Path| path.is_file() && fs::File::open(path).and_then(is_translated_code).unwrap_or(false);
        let translation = code.first().filter(|code| is_translated(&code.path)).map(|code| code.digest);

        let uses_p3 = husk_compiler::binary::uses_p3(&bytes);
        let spin_trigger = imports::spin_trigger(&bytes).map(Arc::from);
        Ok(Self {
            path: path.to_path_buf(),
            name,
            size: bytes.len() as u64,
            digest,
            key: digest,
            commands,
            code,
            translation,
            uses_p3,
            spin_trigger,
        })
    }

    /// Fails if the names of the module's interfaces show that this build cannot run it.
    pub(crate) fn check_interfaces(&self) -> Result<(), ImageError> {
        let for_spin = self.spin_trigger.as_ref().map(|name| format!("its entry point is `{name}`; {}", imports::SPIN));
        let problem = for_spin.or_else(|| missing_p3().filter(|_| self.uses_p3));
        problem.map_or(Ok(()), |detail| Err(ImageError::Unsupported { path: self.path.clone(), detail }))
    }

    /// Applies `search` to the module, or returns `None` if it cannot be read. This blocks.
    pub(crate) fn inspect<T>(&self, search: impl FnOnce(&[u8]) -> T) -> Option<T> {
        /// Keeps one module in memory at a time when many containers start together.
        static READING: Mutex<()> = Mutex::new(());

        let _reading = READING.lock().unwrap_or_else(PoisonError::into_inner);
        self.read().ok().map(|binary| search(&binary))
    }

    /// Like [`read`](Self::read), in the form in which the module is compiled.
    pub(crate) fn compiler_input(&self) -> Result<Vec<u8>, ImageError> {
        let mut binary = self.read()?;
        if self.key != self.digest {
            keep_release_1_conventions(&mut binary);
        }
        Ok(binary)
    }

    /// Reads the module in binary format, and verifies that it has not changed since the image was opened.
    pub(crate) fn read(&self) -> Result<Vec<u8>, ImageError> {
        let bytes = read(&self.path)?;
        if Sha256::digest(&bytes) != self.digest {
            return Err(ImageError::Changed { path: self.path.clone() });
        }
        Ok(bytes)
    }
}

/// Returns the message for a component that needs WASI 0.3, unless this build has it.
pub(crate) fn missing_p3() -> Option<String> {
    let message = || format!("needs WASI 0.3, which this build of husk lacks; {}", husk_compiler::P3_REMEDY);
    cfg!(not(feature = "wasi-p3-runtime")).then(message)
}

/// Finds the modules of a directory image. Symlinks are followed if they stay inside the image.
fn collect(
    root: &Path,
    dir: &Path,
    depth: usize,
    code: &[PrecompiledCode],
    modules: &mut BTreeMap<String, ModuleFile>,
) -> Result<(), ImageError> {
    let entries = fs::read_dir(dir).map_err(|error| unreadable(dir, error))?;
    for entry in entries {
        let path = entry.map_err(|error| unreadable(dir, error))?.path();
        let Ok(target) = path.canonicalize() else { continue };
        if !target.starts_with(root) {
            continue;
        }
        if target.is_dir() {
            // Skip symlinked directories: they are visited at their real path, and symlinks can form cycles.
            if depth > 0 && !path.is_symlink() {
                collect(root, &path, depth - 1, code, modules)?;
            }
        } else if target.is_file() && is_module(&target) {
            let inside = path.strip_prefix(root).unwrap_or(&path);
            modules.insert(format!("/{}", inside.display()), ModuleFile::open(&path, code)?);
        }
    }
    Ok(())
}

/// Returns the entry that the configuration specifies. As in a Linux image, `Cmd` is the command if there is no
/// `Entrypoint`. If `Cmd` names no module, this returns `None`, and `Cmd` becomes the arguments of the default entry
/// module.
fn configured_entry(
    path: &Path,
    root: &Path,
    config: &ImageConfig,
    modules: &BTreeMap<String, ModuleFile>,
) -> Result<Option<Entry>, ImageError> {
    let Some(name) = config.entrypoint.first().or(config.cmd.first()) else { return Ok(None) };
    match Search::new(&config.env, config.working_dir.as_deref()).find(root, modules, name) {
        Some(module) => Ok(Some(Entry::named(module.clone(), config))),
        None if config.entrypoint.is_empty() => Ok(None),
        None => Err(ImageError::BadEntrypoint { path: path.join("Entrypoint"), entry: name.clone() }),
    }
}

fn default_entry(
    path: &Path,
    root: &Path,
    modules: &BTreeMap<String, ModuleFile>,
) -> Result<(ModuleFile, Vec<String>), ImageError> {
    // A symlink must not turn a file of the node into the arguments, or into the text of an error.
    let file = root.join(ENTRYPOINT).canonicalize().ok();
    if let Some(file) = file.filter(|file| file.starts_with(root) && !file.is_dir()) {
        let text = read_bounded(&file, MAX_ENTRYPOINT)?;
        let text = String::from_utf8_lossy(&text);
        let mut words = text.lines().next().unwrap_or_default().split_whitespace().map(String::from);
        let entry = words.next().unwrap_or_default();
        let inside = format!("/{}", entry.trim_start_matches("./").trim_start_matches('/'));
        let module = modules.get(&inside).or_else(|| modules.get(&format!("{inside}.wasm")));
        let module = module.ok_or(ImageError::BadEntrypoint { path: path.join(ENTRYPOINT), entry })?;
        return Ok((module.clone(), words.collect()));
    }
    let mut distinct: Vec<&ModuleFile> = modules.values().collect();
    distinct.sort_by_key(|module| module.digest);
    distinct.dedup_by_key(|module| module.digest);
    match distinct.as_slice() {
        [] => Err(ImageError::NoModule { path: path.to_path_buf() }),
        // If the only module has several names, prefer the regular file to its symlinks.
        [_] => {
            let regular_file =
                modules.values().find(|module| !module.path.is_symlink()).or_else(|| modules.values().next());
            regular_file
                .map(|module| (module.clone(), Vec::new()))
                .ok_or(ImageError::NoModule { path: path.to_path_buf() })
        }
        [..] => Err(ImageError::NoEntrypoint {
            path: path.to_path_buf(),
            count: distinct.len(),
            example: modules.keys().next().map(|name| name.trim_start_matches('/').to_string()).unwrap_or_default(),
        }),
    }
}

fn unreadable(path: &Path, source: std::io::Error) -> ImageError {
    match source.kind() {
        std::io::ErrorKind::NotFound => ImageError::NotFound { path: path.to_path_buf() },
        _ => ImageError::Unreadable { path: path.to_path_buf(), source },
    }
}
