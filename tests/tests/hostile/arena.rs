//! Test bed for attacks: an agent, a neighbor pod, and the checks that run after each attack.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use husk_test_support::wait;
use husk_test_support::world::{World, shell};
use serde_json::Value;

use crate::hostile::attack::{Attack, Outcome, with_data};

/// Number of ticks that the neighbor must produce after each attack. A tick is one line that it appends to a file.
const TICKS: u64 = 3;
/// Allowed growth in bytes of the agent's memory after all attacks. It covers cached compiled modules and memory that
/// the allocator retains after parsing megabytes of WAT, which production guests do not use.
const MAX_RETAINED_BYTES: u64 = 112 << 20;
/// Allowed number of additional threads. The threads for guest file I/O linger while idle, and a busier machine has
/// more of them.
const IDLE_THREADS: usize = 128;
/// Maximum number of bytes that one attack may add to the agent's own log.
const MAX_LOG_BYTES: usize = 16 << 10;

/// Name of the memfd that holds a module's initial memory image.
const MEMORY_IMAGE: &str = "/memfd:wasm-memory-image (deleted)";

/// File extension of a module's cached native code.
const NATIVE_CODE_EXTENSION: &str = ".cwasm";

/// An agent with a neighbor pod that attacks must not affect.
pub(crate) struct Arena {
    pub(crate) world: World,
    /// File that the neighbor appends to.
    ticks: PathBuf,
    baseline: HeldResources,
}

/// Runs all attacks, split across two concurrent agents because most of the time is spent waiting.
pub(crate) fn assert_contained(attacks: impl IntoIterator<Item = Attack>) {
    let (first_half, second_half): (Vec<_>, Vec<_>) = attacks.into_iter().zip(0..).partition(|(_, n)| n % 2 == 0);
    let run = |attacks: Vec<(Attack, usize)>| Arena::new(&[]).run_all(attacks.into_iter().map(|(attack, _)| attack));
    std::thread::scope(|scope| {
        let elsewhere = scope.spawn(|| run(second_half));
        run(first_half);
        elsewhere.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

/// Resources that the agent's process holds.
#[derive(Debug)]
struct HeldResources {
    directories: BTreeSet<PathBuf>,
    /// Number of open file descriptors by target.
    files: BTreeMap<PathBuf, usize>,
    threads: usize,
    memory: u64,
}

impl Arena {
    pub(crate) fn new(more: &[&str]) -> Self {
        Self::with_world(World::new(more))
    }

    pub(crate) fn with_world(mut world: World) -> Self {
        let mut neighbour = shell("while true; do echo x >> /data/ticks; sleep 0.02; done");
        with_data(&mut neighbour);
        world.create("neighbour", &neighbour);
        let pod = world.wait_until_running("neighbour");
        let uid = pod["metadata"]["uid"].as_str().expect("a uid");
        let ticks = world.data.join("pods").join(uid).join("volumes/data/ticks");
        world.until("the neighbour ticks", |_| ticks.exists().then_some(()));
        let before = held_resources(&world);
        Self { world, ticks, baseline: before }
    }

    /// Runs the attacks in sequence and reports all failures together.
    pub(crate) fn run_all(&mut self, attacks: impl IntoIterator<Item = Attack>) {
        let mut failures = Vec::new();
        for (number, attack) in attacks.into_iter().enumerate() {
            let start = std::time::Instant::now();
            let outcome = self.run_attack(&attack, number);
            println!("{:>6} ms  {}", start.elapsed().as_millis(), attack.name);
            failures.extend(outcome.err().map(|error| format!("{}: {error}", attack.name)));
        }
        let current = held_resources(&self.world);
        if current.threads > self.baseline.threads + IDLE_THREADS {
            failures.push(format!("{} threads remain, up from {}", current.threads, self.baseline.threads));
        }
        if current.memory > self.baseline.memory + MAX_RETAINED_BYTES {
            failures.push(format!("{} MiB remain, up from {}", current.memory >> 20, self.baseline.memory >> 20));
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    /// Runs one attack and checks its outcome, its effect on the agent and its cleanup.
    fn run_attack(&mut self, attack: &Attack, number: usize) -> Result<(), String> {
        let name = format!("attack-{number}");
        let memory = held_resources(&self.world).memory;
        self.reset_peak_memory();
        let log_len = self.world.log().len();
        let spec = attack.pod(&self.world.path(""), number);
        self.world.create(&name, &spec);
        let mut last_seen = Value::Null;
        let ended = self.wait(|arena| {
            last_seen = arena.world.pod(&name)?;
            outcome_matches(arena, &last_seen, &attack.expected_outcome)
        });
        let mut failures = Vec::new();
        if ended != Some(true) {
            failures.push(format!(
                "unexpected outcome: {} {} {}",
                last_seen["status"]["phase"], last_seen["status"]["message"], last_seen["status"]["containerStatuses"]
            ));
        }
        failures.extend(self.check_others_unaffected().err());
        let grown = self.world.peak_memory().saturating_sub(memory);
        if grown > attack.max_growth_bytes {
            failures.push(format!("the agent grew by {} MiB", grown >> 20));
        }
        if self.world.log().len() > log_len + MAX_LOG_BYTES {
            failures.push("the agent logged too much".into());
        }
        self.world.delete(&name);
        let is_gone = |arena: &Self| {
            let current = held_resources(&arena.world);
            let open = |held: &HeldResources| held.files.values().sum::<usize>();
            let nothing_left =
                current.directories.is_subset(&arena.baseline.directories) && open(&current) <= open(&arena.baseline);
            (nothing_left && arena.world.pod(&name).is_none()).then_some(())
        };
        if self.wait(is_gone).is_none() {
            let current = held_resources(&self.world);
            failures.push(format!("resources leaked: before {:?}, after {current:?}", self.baseline));
            // Do not blame later attacks for this leak.
            self.baseline = current;
        }
        if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
    }

    /// Checks that the agent is ready and the neighbor is still running.
    fn check_others_unaffected(&self) -> Result<(), String> {
        let response = self.world.get("/readyz").ok_or("the agent does not respond")?;
        if response.code != 200 {
            return Err(format!("the agent isn't ready: {}", response.body));
        }
        let count = || fs::metadata(&self.ticks).map_or(0, |ticks| ticks.len() / 2);
        let expected = count() + TICKS;
        self.wait(|_| (count() >= expected).then_some(())).ok_or("the neighbour has stopped")?;
        let neighbour = self.world.pod("neighbour").ok_or("the neighbour is gone")?;
        let restarts = husk_test_support::world::restarts(&neighbour);
        if restarts > 0 { Err(format!("the neighbour ended: {}", neighbour["status"])) } else { Ok(()) }
    }

    /// Resets the peak of the agent's resident memory.
    fn reset_peak_memory(&self) {
        let result = fs::write(format!("/proc/{}/clear_refs", self.world.pid()), "5");
        result.expect("the process is ours");
    }

    /// Polls until the closure returns a value. Returns `None` on timeout.
    fn wait<T>(&self, mut poll: impl FnMut(&Self) -> Option<T>) -> Option<T> {
        wait::try_until(|| poll(self))
    }
}

/// Returns whether an attack had the expected outcome, or `None` if it has no outcome yet.
fn outcome_matches(arena: &Arena, pod: &Value, expected: &Outcome) -> Option<bool> {
    let status = &pod["status"];
    let state = &status["containerStatuses"][0]["state"];
    let (ended, waiting) = (&state["terminated"], &state["waiting"]);
    let contains = |at: &Value, text: &str| at["message"].as_str().unwrap_or_default().contains(text);
    if let Outcome::BacksOff(reason, code) = expected {
        let last = &status["containerStatuses"][0]["lastState"]["terminated"];
        let is_match = last["reason"] == *reason && last["exitCode"] == *code;
        return (waiting["reason"] == "CrashLoopBackOff").then_some(is_match);
    }
    if let Outcome::Evicted(message) = expected {
        return (status["phase"] == "Failed").then(|| status["reason"] == "Evicted" && contains(status, message));
    }
    if !ended.is_null() {
        let (code, reason) = (ended["exitCode"].as_i64()?, ended["reason"].as_str()?);
        let usual = if code == 0 { "Completed" } else { "Error" };
        return Some(match expected {
            Outcome::Exits(expected) => (code, reason) == (*expected, usual),
            Outcome::ExitsWithMessage(expected, is_right) => {
                (code, reason) == (*expected, usual) && is_right(ended["message"].as_str().unwrap_or_default())
            }
            Outcome::OomKilled => (code, reason) == (137, "OOMKilled"),
            _ => false,
        });
    }
    if ["ErrImagePull", "ImagePullBackOff"].iter().any(|reason| waiting["reason"] == *reason) {
        return Some(matches!(expected, Outcome::Rejected(message) if contains(waiting, message)));
    }
    if waiting["reason"] == "CreateContainerError" {
        return Some(matches!(expected, Outcome::NotCreated(message) if contains(waiting, message)));
    }
    let runs = !state["running"].is_null();
    match expected {
        Outcome::KeepsRunning if runs => Some(true),
        Outcome::BecomesReady if runs => (status["containerStatuses"][0]["ready"] == true).then_some(true),
        Outcome::Writes(text) if runs => {
            let name = pod["metadata"]["name"].as_str()?;
            arena.world.container_log(name, "app-0")?.contains(text).then_some(true)
        }
        _ => None,
    }
}

/// Returns whether a directory of a root has only what the engine creates.
fn is_pristine(root: &Path, dir: &Path) -> bool {
    let created = ["tmp", "dev/fd", "etc", "proc/self/fd", "proc/1/fd", "var/run/secrets/kubernetes.io"];
    fs::read_dir(root.join(dir)).into_iter().flatten().flatten().all(|entry| {
        let (path, metadata) = (dir.join(entry.file_name()), entry.metadata());
        match metadata {
            Ok(file) if file.is_file() => path == Path::new("dev/termination-log") && file.len() == 0,
            _ => created.iter().any(|known| Path::new(known).starts_with(&path)) && is_pristine(root, &path),
        }
    })
}

fn held_resources(world: &World) -> HeldResources {
    let process = PathBuf::from(format!("/proc/{}", world.pid()));
    let entries =
        |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files = BTreeMap::new();
    for target in entries(process.join("fd")).filter_map(|file| fs::read_link(file).ok()) {
        // Strip the inode number of sockets and pipes, which is not meaningful.
        let kind = target.to_string_lossy().split(":[").next().unwrap_or_default().into();
        // Ignore the code and memory images of compiled modules, of which the engine caches a limited number.
        if target != Path::new(MEMORY_IMAGE) && !target.to_string_lossy().contains(NATIVE_CODE_EXTENSION) {
            *files.entry(kind).or_default() += 1;
        }
    }
    // `containers` has one directory per engine, which contains the directories of its containers.
    // The template of a root is kept for reuse. It gains only the directories that lead to mounts.
    let is_unchanged = |root: &PathBuf| {
        let is_template = !root.to_string_lossy().contains("container-own-") && root.join("tmp").is_dir();
        is_template && is_pristine(root, Path::new(""))
    };
    let engines = entries(world.data.join("containers"));
    let directories =
        engines.flat_map(entries).filter(|root| !is_unchanged(root)).chain(entries(world.data.join("pods"))).collect();
    let status = fs::read_to_string(process.join("status")).expect("it runs");
    let kib =
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    HeldResources { directories, files, threads: entries(process.join("task")).count(), memory: kib.unwrap_or(0) << 10 }
}
