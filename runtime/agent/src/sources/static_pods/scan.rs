//! Scans the manifest directories, ignoring files until they have stopped changing.

mod choice;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use husk_api::bundle::{Claim, name_of_file};
use husk_api::manifest::{Strictness, content_digest};
use husk_api::static_pod::{Identity, Source, StaticPod, problem};
use husk_api::{Gates, Problem, static_pod as manifest};
use husk_util::{FileVersion, spare};

use self::choice::manifest_key;
use super::names::{self, is_manifest};
use super::problem::ManifestProblem;
use super::spares::Spares;
use super::{BUNDLE_PREFIX, ManifestSource, StaticPodsConfig};
use crate::sources::contents::{Choice, Contents, FilePod, Shipped, ShippedFile};
use crate::sources::objects::{self, Snapshot};

/// Maximum number of problems that are kept per file.
const MAX_PROBLEMS: usize = 20;

/// The manifest directories and the result of the last scan.
#[derive(Debug)]
pub(super) struct ManifestDirs {
    sources: Vec<ManifestSource>,
    node_name: String,
    settle: Duration,
    gates: Gates,
    accepted: BTreeSet<String>,
    /// The files, keyed by their directory's prefix and their name.
    files: BTreeMap<OsString, KnownFile>,
    desired_pods: BTreeMap<Identity, StaticPod>,
    /// An error for each directory that cannot be listed.
    unreadable: Vec<Problem>,
    /// An explanation for each entry that is not read.
    ignored: Vec<Problem>,
    /// The prefixes of the directories that were listed.
    listed: Vec<&'static str>,
    /// The symlinks whose targets are missing. Their pods are removed, but their other objects are not pruned.
    dangling: Vec<String>,
    /// Whether the files may define objects other than Pods.
    pub(super) allows_objects: bool,
    pub(super) spares: Option<Spares>,
    /// The version of the bundles' directory before it was listed.
    bundle_dir: Option<FileVersion>,
    /// Whether the current scan has read or dropped a file.
    has_changes: bool,
}

/// The state of a file as it was last read.
#[derive(Debug, Default)]
struct KnownFile {
    stamp: Option<FileVersion>,
    /// The last valid version that this run has read.
    shipped: Option<Arc<Contents>>,
    /// The definitions that are in effect, which may be those of an earlier release.
    chosen: Arc<Contents>,
    /// The names that occur in the file's current version, if it is invalid.
    mentioned: Vec<String>,
    /// The problems of the file's current version.
    problems: Vec<Problem>,
    /// When the file was first found to be missing.
    gone_since: Option<Instant>,
}

impl KnownFile {
    fn problems(&self) -> impl Iterator<Item = ManifestProblem> {
        self.problems
            .iter()
            .map(|problem| ManifestProblem::new(problem.clone(), self.chosen.pods.iter().map(|it| &it.pod)))
    }
}

impl ManifestDirs {
    /// Creates the state before the first scan. The pods of the previous run count as the last valid versions of their
    /// files.
    pub(super) fn new<'a>(
        config: StaticPodsConfig,
        node_name: String,
        restored: impl IntoIterator<Item = &'a StaticPod>,
    ) -> Self {
        let (sources, settle, gates) = (config.sources(), config.settle, config.gates);
        let mut contents: BTreeMap<OsString, Contents> = BTreeMap::new();
        for pod in restored {
            if let Some(name) = pod.file() {
                contents.entry(name).or_default().pods.push(Arc::new(FilePod { pod: pod.clone(), rank: None }));
            }
        }

        let known = |chosen| KnownFile { chosen: Arc::new(chosen), ..KnownFile::default() };
        let files = contents.into_iter().map(|(name, chosen)| (name, known(chosen))).collect();
        Self {
            sources,
            node_name,
            settle,
            gates,
            accepted: config.accepted,
            files,
            desired_pods: BTreeMap::new(),
            unreadable: Vec::new(),
            ignored: Vec::new(),
            listed: Vec::new(),
            dangling: Vec::new(),
            allows_objects: false,
            spares: None,
            bundle_dir: None,
            has_changes: false,
        }
    }

    /// Returns the directory against which a pod's image paths are resolved.
    pub(super) fn base_of(&self, pod: &StaticPod) -> PathBuf {
        let file = pod.file().unwrap_or_default();
        self.source_of(&file).map(|place| place.path.clone()).unwrap_or_default()
    }

    fn source_of(&self, name: &OsStr) -> Option<&ManifestSource> {
        // Search in reverse, because the first directory's prefix may be empty.
        self.sources.iter().rev().find(|place| place.has(name))
    }

    fn path_of(&self, name: &OsStr) -> PathBuf {
        let place = self.source_of(name);
        place.map_or_else(|| name.into(), |place| place.path.join(Path::new(name).file_name().unwrap_or(name)))
    }

    /// Returns the pods that should run.
    pub(super) fn desired_pods(&self) -> &BTreeMap<Identity, StaticPod> {
        &self.desired_pods
    }

    /// Returns the files as they were last read. `is_settled` is the result of the last scan.
    pub(super) fn shipped(&self, is_settled: bool) -> Shipped {
        let describe = |(name, file): (&OsString, &KnownFile)| {
            let file = ShippedFile {
                contents: file.shipped.clone(),
                problem: file.problems.first().map(Problem::to_string),
                base: self.source_of(name).map(|source| source.path.clone()).unwrap_or_default(),
                is_missing: file.gone_since.is_some(),
            };
            (name.to_string_lossy().into_owned(), file)
        };

        let files = self.files.iter().map(describe).collect();
        Shipped { files, listed: self.listed.clone(), is_settled, bundle_dir: self.bundle_dir }
    }

    /// Sets the version of each file that is in effect.
    pub(super) fn follow(&mut self, choice: &Choice) {
        for (name, file) in &mut self.files {
            if let Some(chosen) = choice.files.get(&*name.to_string_lossy()).or(file.shipped.as_ref()) {
                file.chosen = chosen.clone();
            }
        }
    }

    /// Returns the objects other than Pods. `is_settled` is the result of the last scan.
    pub(super) fn snapshot(&self, is_settled: bool) -> Snapshot {
        let mut snapshot =
            Snapshot { listed: self.listed.clone(), is_settled, rivals: self.rivals(), ..Snapshot::default() };
        snapshot.broken.extend_from_slice(&self.dangling);
        for (name, file) in self.files.iter().filter(|(_, file)| file.gone_since.is_none()) {
            snapshot.objects.extend_from_slice(&file.chosen.objects);
            if file.stamp.is_none() || !file.problems.is_empty() {
                snapshot.broken.push(name.to_string_lossy().into_owned());
                snapshot.mentioned.extend_from_slice(&file.mentioned);
            }
        }
        snapshot
    }

    /// Returns whether all directories were listed and all files were read and valid. Only then is the set of pods
    /// complete.
    pub(super) fn is_complete(&self) -> bool {
        self.unreadable.is_empty() && self.files.values().all(|file| file.stamp.is_some() && file.problems.is_empty())
    }

    /// Scans the directories. Returns `false` if a file is still changing and another scan is needed.
    pub(super) fn scan(&mut self, now: Instant, wall_time: SystemTime) -> bool {
        let mut settled = true;
        let mut seen = HashSet::new();
        self.unreadable.clear();
        self.ignored.clear();
        self.listed.clear();
        self.dangling.clear();

        if let Some(spares) = self.spares.as_mut().filter(|spares| spares.is_due(now)) {
            spares.protect(now);
        }
        for path in self.spares.iter().flat_map(|spares| &spares.lost) {
            let name = path.file_name().unwrap_or_default();
            let message =
                format!("is lost, and can't be restored yet; check the disk, or remove .{}.spare", name.display());
            let known = self.files.entry(name.to_owned()).or_default();
            known.problems = vec![problem(path, message)];
            known.stamp = None;
            seen.insert(name.to_owned());
        }

        for source in self.sources.clone() {
            if source.prefix == BUNDLE_PREFIX {
                self.bundle_dir = fs::metadata(&source.path).ok().as_ref().map(FileVersion::of_content);
            }
            match fs::read_dir(&source.path).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
                Ok(entries) => {
                    self.listed.push(source.prefix);
                    let names: Vec<_> = entries.iter().map(fs::DirEntry::file_name).collect();
                    if source.prefix != BUNDLE_PREFIX {
                        self.ignored.extend(names::ignored(&source.path, &names));
                    }
                    let names = names.into_iter().filter(|name| is_manifest(name));
                    settled &= self.scan_source(&source, names, &mut seen, wall_time);
                }
                Err(error) if source.may_be_missing && error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    // Keep the pods, because a temporarily missing disk must not terminate them.
                    seen.extend(self.files.keys().filter(|name| source.has(name)).cloned());
                    let message = format!("can't list the static pod directory: {error}; its pods keep running");
                    self.unreadable.push(problem(&source.path, message));
                }
            }
        }
        // An agent that was started without its configuration must not delete the pods of its previous run.
        for name in self.files.keys().filter(|name| !self.sources.iter().any(|source| source.has(name))) {
            let message = "its pods keep running, although staticPodPath is not set; set it again, or to an empty \
                           directory to delete them";
            self.unreadable.push(problem(Path::new(name), message.to_owned()));
            seen.insert(name.clone());
        }

        let settle = self.settle;
        self.files.retain(|name, known| {
            if seen.contains(name) {
                return true;
            }
            let is_removed = now.saturating_duration_since(*known.gone_since.get_or_insert(now)) >= settle;
            settled &= is_removed;
            self.has_changes |= is_removed;
            !is_removed
        });

        if std::mem::take(&mut self.has_changes)
            && let Some(spares) = &mut self.spares
        {
            spares.protect(now);
        }
        settled
    }

    /// Reads the changed files of one directory and adds all names to `seen`. Returns `false` if a file is still
    /// changing.
    fn scan_source(
        &mut self,
        source: &ManifestSource,
        names: impl Iterator<Item = OsString>,
        seen: &mut HashSet<OsString>,
        wall_time: SystemTime,
    ) -> bool {
        let mut settled = true;
        for name in names {
            let path = source.path.join(&name);
            let name = source.prefixed(&name);
            // Follows symlinks.
            let metadata = match fs::metadata(&path) {
                Ok(metadata) => metadata,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    if path.is_symlink() {
                        self.dangling.push(name.to_string_lossy().into_owned());
                    }
                    continue;
                }
                Err(error) => {
                    // The file's pods keep running, whatever the error.
                    let known = self.files.entry(name.clone()).or_default();
                    known.problems = vec![problem(&path, format!("can't be accessed: {error}"))];
                    (known.stamp, known.gone_since) = (None, None);
                    seen.insert(name);
                    continue;
                }
            };
            if !metadata.is_file() {
                continue;
            }
            // The repair of a changed bit in a bundle's file keeps the modification time.
            let version_of = if source.prefix == BUNDLE_PREFIX { FileVersion::of } else { FileVersion::of_content };
            let stamp = version_of(&metadata);
            let known = self.files.entry(name.clone()).or_default();
            known.gone_since = None;
            let file = name.to_string_lossy().into_owned();
            seen.insert(name);
            if known.stamp == Some(stamp) {
                continue;
            }
            let age = metadata.modified().ok().and_then(|modified| wall_time.duration_since(modified).ok());
            if age.is_some_and(|age| age < self.settle) {
                settled = false;
                continue;
            }
            let bytes = match spare::fallback(&path, read(&path)) {
                Ok(bytes) => bytes,
                Err(error) => {
                    // Retry at every scan, because a file can become readable without changing.
                    known.stamp = None;
                    known.problems = vec![problem(&path, format!("can't be read: {error}"))];
                    continue;
                }
            };
            known.stamp = Some(stamp);
            self.has_changes = true;
            let text = text(&bytes, &path);
            let contents = text.as_deref().map_err(Clone::clone).and_then(|text| match self.allows_objects {
                true => {
                    // The import of a bundle has judged its file.
                    let is_accepted = source.prefix == BUNDLE_PREFIX || self.accepted.contains(&content_digest(text));
                    let strictness = if is_accepted { Strictness::Lenient } else { Strictness::Strict };
                    let source = Source { text, path: &path, file: &file };
                    objects::file::read(&source, &self.node_name, &self.gates, strictness)
                }
                false => {
                    manifest::read(text, &path, &file, &self.node_name, &self.gates).map(|pods| (pods, Vec::new()))
                }
            });
            match contents {
                Ok(read) => {
                    let source = Source { text: text.as_deref().unwrap_or_default(), path: &path, file: &file };
                    let chosen = Arc::new(claimed_contents(&source, read, &self.node_name));
                    *known =
                        KnownFile { stamp: known.stamp, shipped: Some(chosen.clone()), chosen, ..KnownFile::default() };
                }
                Err(problems) => {
                    known.problems = truncate_problems(problems, &path);
                    known.mentioned = objects::file::mentioned_names(text.as_deref().unwrap_or_default());
                }
            }
        }
        settled
    }
}

impl ManifestSource {
    /// Returns whether a prefixed file name belongs to this directory.
    fn has(&self, name: &OsStr) -> bool {
        let name = name.as_encoded_bytes();
        // Only the names of files in the other directory contain a slash.
        if self.prefix.is_empty() { !name.contains(&b'/') } else { name.starts_with(self.prefix.as_bytes()) }
    }

    fn prefixed(&self, name: &OsStr) -> OsString {
        let mut prefixed = OsString::from(self.prefix);
        prefixed.push(name);
        prefixed
    }
}

/// Returns the contents of a file without the pods that another bundle has taken over.
pub(crate) fn claimed_contents(
    source: &Source<'_>,
    (pods, objects): objects::file::Contents,
    node_name: &str,
) -> Contents {
    let claimed = |pod: StaticPod| match source.head().claim(&manifest_key(&pod, node_name)) {
        Claim::Rank(rank) => Some(Arc::new(FilePod { pod, rank: name_of_file(source.file).map(|_| rank) })),
        Claim::Moved => None,
    };

    let bundle = source.head().bundle_digest().map(str::to_owned);
    Contents { pods: pods.into_iter().filter_map(claimed).collect(), objects, bundle }
}

/// Checks that an agent would use a file in its manifest directory. The error is the first problem.
pub fn check_pod_file(path: &Path, bytes: &[u8], node_name: &str, gates: &Gates) -> Result<(), String> {
    let name = path.file_name().unwrap_or_default();
    if names::is_image(name) {
        return Ok(());
    }
    if !is_manifest(name) {
        return Err("its name does not end with .yaml, .yml or .json; rename it".into());
    }

    let file = name.to_string_lossy();
    let path = Path::new(name);
    let read = |text: String| {
        objects::file::read(&Source { text: &text, path, file: &file }, node_name, gates, Strictness::Strict)
    };
    let contents = text(bytes, path).and_then(read);
    contents.map(drop).map_err(|problems| problems.first().map(Problem::to_string).unwrap_or_default())
}

/// Returns the digests of the manifests in a directory, for [`StaticPodsConfig::accepted`].
pub(crate) fn manifest_digests(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let digest = |path: PathBuf| {
        let bytes = spare::fallback(&path, read(&path)).ok()?;
        Some(content_digest(&text(&bytes, &path).ok()?))
    };
    entries.filter(|entry| is_manifest(&entry.file_name())).map(|entry| entry.path()).filter_map(digest).collect()
}

/// Reads a file, stopping one byte past the maximum size of a manifest.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let limit = u64::try_from(husk_api::MAX_BYTES).unwrap_or(u64::MAX);
    // Do not block if the file has been replaced by a FIFO.
    let nonblocking = i32::try_from(rustix::fs::OFlags::NONBLOCK.bits()).unwrap_or_default();
    let file = File::options().read(true).custom_flags(nonblocking).open(path)?;
    let mut bytes = Vec::new();
    file.take(limit.saturating_add(1)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn text(bytes: &[u8], path: &Path) -> Result<String, Vec<Problem>> {
    let failed = |message: String| vec![problem(path, message)];
    if bytes.len() > husk_api::MAX_BYTES {
        let limit = husk_api::MAX_BYTES;
        return Err(failed(format!("is longer than {limit} bytes: split it, a manifest is never that long")));
    }
    husk_api::decode_text(bytes).map(String::from).map_err(|error| failed(error.to_string()))
}

/// Truncates the list of problems, because an arbitrary file can produce very many.
fn truncate_problems(mut problems: Vec<Problem>, path: &Path) -> Vec<Problem> {
    let more = problems.len().saturating_sub(MAX_PROBLEMS);
    if more > 0 {
        problems.truncate(MAX_PROBLEMS);
        problems.push(problem(path, format!("has {more} more problems: `husk check {}` shows all", path.display())));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dirs_for(path: &Path) -> ManifestDirs {
        let config = StaticPodsConfig { settle: Duration::ZERO, ..StaticPodsConfig::new(path.to_owned()) };
        ManifestDirs::new(config, "node".into(), [])
    }

    #[test]
    fn problems_per_file_are_capped() {
        let place = tempfile::tempdir().expect("a directory");
        let lines: String = (0..1000).map(|n| format!("field{n}: 1\n")).collect();
        let text = format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: a}}\nspec: {{containers: []}}\n{lines}");
        fs::write(place.path().join("a.yaml"), text).expect("written");
        let mut dirs = dirs_for(place.path());
        dirs.scan(Instant::now(), SystemTime::now());
        let problems = dirs.choose(&HashSet::new());
        assert_eq!(problems.len(), MAX_PROBLEMS + 1);
        assert!(problems[MAX_PROBLEMS].problem.message.contains("more problems"), "{:?}", problems[MAX_PROBLEMS]);
    }

    #[test]
    fn dangling_symlink_is_broken_only_for_pruning() {
        let place = tempfile::tempdir().expect("a directory");
        let link = place.path().join("a.yaml");
        std::os::unix::fs::symlink(place.path().join("missing"), &link).expect("linked");
        let mut dirs = dirs_for(place.path());
        dirs.scan(Instant::now(), SystemTime::now());
        assert_eq!(dirs.snapshot(true).broken, ["a.yaml"]);
        assert!(dirs.is_complete());
        fs::remove_file(&link).expect("removed");
        dirs.scan(Instant::now(), SystemTime::now());
        assert!(dirs.snapshot(true).broken.is_empty());
    }

    #[test]
    fn inaccessible_file_keeps_its_pod_running() {
        let place = tempfile::tempdir().expect("a directory");
        let file = place.path().join("a.yaml");
        let text = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: a, image: x}]}";
        let mut dirs = dirs_for(place.path());
        let mut rescan = || {
            let settled = dirs.scan(Instant::now(), SystemTime::now());
            let problems = dirs.choose(&HashSet::new()).len();
            (settled, dirs.desired_pods().len(), problems)
        };
        fs::write(&file, text).expect("written");
        assert_eq!(rescan(), (true, 1, 0));
        // A symlink to itself exists but cannot be resolved.
        fs::remove_file(&file).expect("removed");
        std::os::unix::fs::symlink(&file, &file).expect("linked");
        assert_eq!(rescan(), (true, 1, 1));
        assert_eq!(rescan(), (true, 1, 1));
        fs::remove_file(&file).expect("removed");
        fs::write(&file, text).expect("written");
        assert_eq!(rescan(), (true, 1, 0));
    }

    #[test]
    fn each_entry_is_used_or_reported() {
        let place = tempfile::tempdir().expect("a directory");
        let text = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {containers: [{name: a, image: x}]}";
        fs::create_dir(place.path().join("old")).expect("made");
        for name in ["PUMP.YAML", "pump.yaml.txt", "pump", "old/pump.yaml", ".pump.yaml.swp", "pump.wasm"] {
            fs::write(place.path().join(name), text).expect("written");
        }

        let mut dirs = dirs_for(place.path());
        dirs.scan(Instant::now(), SystemTime::now());
        let reported: Vec<_> = dirs.choose(&HashSet::new()).into_iter().map(|found| found.problem.file).collect();
        assert_eq!(
            reported,
            ["old", "pump", "pump.yaml.txt"].map(|name| place.path().join(name).display().to_string())
        );
        assert!(dirs.desired_pods().len() == 1 && dirs.is_complete());
    }
}
