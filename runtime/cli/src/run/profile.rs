//! `husk run --profile`: adds up the samples of each container, and writes them in speedscope's file format.

use std::collections::{BTreeMap, HashMap};
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use husk_engine::Profiler;
use husk_util::{Durability, FileMode, Replacement, StagedFile};
use serde::Serialize;

/// The file that `--profile` writes unless it has a value.
pub(super) const DEFAULT_FILE: &str = "husk.speedscope.json";

/// Maximum memory for the names and stacks of all containers, in bytes.
const MAX_MEMORY: usize = 32 << 20;
/// Memory that an entry of a table needs in addition to its content, in bytes.
const ENTRY_OVERHEAD: usize = 128;
/// The function that receives the time of the stacks that exceed [`MAX_MEMORY`].
const OVERFLOW: &str = "(stacks beyond the memory limit)";
const SCHEMA: &str = "https://www.speedscope.app/file-format-schema.json";

/// The profile of a run.
pub(super) struct Profile {
    path: PathBuf,
    samples: Mutex<Samples>,
}

/// Indices of functions, outermost first.
type Stack = Vec<u32>;

struct Samples {
    /// The index of each function, by name. Index 0 is [`OVERFLOW`].
    functions: HashMap<String, u32>,
    /// The CPU time of each stack, by container.
    containers: BTreeMap<String, BTreeMap<Stack, Duration>>,
    /// Bytes that the tables may still grow by.
    memory_left: usize,
}

impl Profile {
    /// Creates an empty profile. Fails if the file cannot be written, so that no run is wasted.
    pub(super) fn new(path: &Path) -> Result<Self> {
        let context = || format!("cannot write the profile {}; pass another with --profile=FILE", path.display());
        let is_replaceable = path.metadata().map_or(path.file_name().is_some(), |file| file.is_file());
        ensure!(is_replaceable, "{}: it is not a regular file", context());
        replacement(path).stage(&mut |_| Ok(())).with_context(context)?;

        Ok(Self { path: path.to_owned(), samples: Mutex::new(Samples::new(MAX_MEMORY)) })
    }

    /// Replaces the file, and returns a message for the user.
    pub(super) fn write(&self) -> Result<String> {
        let samples = self.samples();
        let staged = replacement(&self.path).stage(&mut |file| {
            let mut writer = BufWriter::new(file);
            serde_json::to_writer(&mut writer, &samples.to_speedscope())?;
            writer.flush()
        });
        staged
            .and_then(StagedFile::commit)
            .with_context(|| format!("cannot write the profile {}", self.path.display()))?;

        let path = self.path.display();
        Ok(match samples.containers.is_empty() {
            true => format!("wrote an empty profile to {path}: no container computed for a millisecond"),
            false => format!("wrote the profile to {path}; open it with speedscope"),
        })
    }

    fn samples(&self) -> MutexGuard<'_, Samples> {
        self.samples.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Profiler for Profile {
    fn record(&self, container: &str, stack: Vec<String>, time: Duration) {
        self.samples().add(container, stack, time);
    }
}

fn replacement(path: &Path) -> Replacement<'_> {
    Replacement::new(path, FileMode::DEFAULT, Durability::Volatile)
}

impl Samples {
    fn new(memory: usize) -> Self {
        Self { functions: HashMap::from([(OVERFLOW.to_owned(), 0)]), containers: BTreeMap::new(), memory_left: memory }
    }

    fn add(&mut self, container: &str, names: Vec<String>, time: Duration) {
        let stack: Option<Stack> = names.into_iter().map(|name| self.function_index(name)).collect();
        let stacks = self.containers.entry(container.to_owned()).or_default();

        let fits =
            |stack: &Stack| stacks.contains_key(stack) || reserve(&mut self.memory_left, size_of_val(&stack[..]));
        let stack = stack.filter(fits).unwrap_or_else(|| vec![0]);
        *stacks.entry(stack).or_default() += time;
    }

    fn function_index(&mut self, name: String) -> Option<u32> {
        if let Some(index) = self.functions.get(&name) {
            return Some(*index);
        }

        let index = self.functions.len() as u32;
        reserve(&mut self.memory_left, name.capacity()).then(|| *self.functions.entry(name).or_insert(index))
    }

    fn to_speedscope(&self) -> File<'_> {
        let mut frames = vec![Frame { name: "" }; self.functions.len()];
        for (name, index) in &self.functions {
            frames[*index as usize].name = name;
        }

        let profiles = self.containers.iter().map(|(name, stacks)| {
            let weights: Vec<u64> = stacks.values().map(|time| time.as_nanos() as u64).collect();
            SampledProfile {
                r#type: "sampled",
                name,
                unit: "nanoseconds",
                start_value: 0,
                end_value: weights.iter().sum(),
                samples: stacks.keys().collect(),
                weights,
            }
        });
        File { schema: SCHEMA, exporter: "husk", shared: Shared { frames }, profiles: profiles.collect() }
    }
}

/// Deducts the memory of a table entry, and returns whether enough was left.
fn reserve(memory_left: &mut usize, content: usize) -> bool {
    memory_left.checked_sub(content + ENTRY_OVERHEAD).map(|left| *memory_left = left).is_some()
}

#[derive(Serialize)]
struct File<'a> {
    #[serde(rename = "$schema")]
    schema: &'static str,
    exporter: &'static str,
    shared: Shared<'a>,
    profiles: Vec<SampledProfile<'a>>,
}

#[derive(Serialize)]
struct Shared<'a> {
    frames: Vec<Frame<'a>>,
}

#[derive(Clone, Serialize)]
struct Frame<'a> {
    name: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SampledProfile<'a> {
    r#type: &'static str,
    name: &'a str,
    unit: &'static str,
    start_value: u64,
    end_value: u64,
    samples: Vec<&'a Stack>,
    weights: Vec<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_profile_keeps_total_time_and_known_stacks() {
        let mut samples = Samples::new(4096);
        for number in (0..1000).chain([0]) {
            samples.add("c", vec!["main".into(), format!("f{number}")], Duration::from_nanos(1));
        }

        let file = samples.to_speedscope();
        let profile = &file.profiles[0];
        assert!(file.shared.frames.len() + profile.samples.len() <= 2 + 4096 / ENTRY_OVERHEAD);
        assert_eq!(profile.end_value, 1001);
        assert_eq!((&profile.samples[0][..], file.shared.frames[0].name), (&[0][..], OVERFLOW));
        assert_eq!((&profile.samples[1][..], profile.weights[1]), (&[1, 2][..], 2));
    }
}
