//! Tests with real files: locks, permissions, names, and killed agents.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use husk_core::Instant;
use husk_store::{Batch, Expect, OpenError, Store, Urgency};

use crate::support::sim::Random;
use crate::support::{PODS, body, options, pod, put};

fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> = fs::read_dir(dir)
        .expect("a directory")
        .map(|entry| entry.expect("an entry").file_name().into_string().expect("a name"))
        .collect();
    names.sort();
    names
}

#[test]
fn second_agent_is_rejected_with_owner_pid() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("state.redb");
    let first = Store::open(&path, options()).expect("open");
    let error = Store::open(&path, options()).expect_err("refused");
    assert!(matches!(error, OpenError::InUse { by: Some(pid), .. } if pid == std::process::id()), "{error:?}");
    let message = error.to_string();
    assert!(message.contains("another agent (process") && message.contains("--data-dir"), "{message}");
    drop(first);
    Store::open(&path, options()).expect("free again");
}

#[test]
fn cross_linked_lock_file_locks_and_destroys_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let other = dir.path().join("other");
    std::fs::write(&other, "content").expect("written");
    std::fs::hard_link(&other, dir.path().join("file.redb.lock")).expect("linked");
    std::fs::create_dir(dir.path().join("directory.redb.lock")).expect("created");

    for name in ["file.redb", "directory.redb"] {
        let path = dir.path().join(name);
        let _first = Store::open(&path, options()).expect(name);
        assert!(Store::is_in_use(&path), "{name}");
        assert!(matches!(Store::open(&path, options()), Err(OpenError::InUse { by: None, .. })), "{name}");
    }
    assert_eq!(std::fs::read_to_string(other).expect("readable"), "content");
}

#[test]
fn file_is_private_and_leaves_no_temp_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("state.redb");
    let store = Store::open(&path, options()).expect("open").store;
    store.commit(Instant::ZERO, put("web", "1", Expect::Absent)).expect("created");
    drop(store);
    assert_eq!(names(dir.path()), ["state.redb", "state.redb.lock"]);
    assert_eq!(fs::metadata(&path).expect("a file").permissions().mode() & 0o777, 0o600);
    // A leftover from an agent that was killed while it wrote a new file.
    fs::write(dir.path().join("state.redb.new"), "half of it").expect("written");
    let opened = Store::open(&path, options()).expect("open");
    assert_eq!((opened.set_aside, body(&opened.store, "web").as_deref()), (None, Some("1")));
}

#[test]
fn newest_three_quarantined_files_are_kept() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("state.redb");
    for round in 1..=5 {
        fs::write(&path, format!("junk {round}")).expect("written");
        let aside = Store::open(&path, options()).expect("open").set_aside.expect("set aside");
        assert_eq!(aside.kept_as, format!("{}.corrupt-{round}", path.display()));
        assert!(aside.to_string().starts_with(&path.display().to_string()));
    }
    let kept =
        ["state.redb", "state.redb.corrupt-3", "state.redb.corrupt-4", "state.redb.corrupt-5", "state.redb.lock"];
    assert_eq!(names(dir.path()), kept);
    assert_eq!(fs::read_to_string(dir.path().join("state.redb.corrupt-4")).expect("kept"), "junk 4");
}

#[test]
fn unusable_directory_error_has_path_and_remedy() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("file"), "").expect("written");
    for (path, expected) in [
        (dir.path().join("nowhere/state.redb"), "create the directory or use another --data-dir"),
        (dir.path().join("file/state.redb"), "use another --data-dir"),
        ("/proc/state.redb".into(), "use another --data-dir"),
    ] {
        let error = Store::open(&path, options()).expect_err("refused").to_string();
        assert!(error.contains(&path.display().to_string()) && error.contains(expected), "{error}");
    }
}

const VICTIM: &str = "HUSK_STORE_VICTIM";

/// Commits until the process is killed: the child process of [`killed_agents_lose_nothing`].
fn victim(path: &str) {
    let opened = Store::open(Path::new(path), options()).expect("open");
    let (store, now) = (opened.store, opened.now);
    let counter = body(&store, "counter").and_then(|count| count.parse::<u64>().ok()).unwrap_or(0);
    let mut out = std::io::stdout().lock();
    for count in counter + 1..=u64::MAX {
        // Both objects and the record must be present together or not at all.
        let batch = put("counter", &count.to_string(), Expect::Any).put(
            pod("twin"),
            "u",
            count.to_string().into(),
            Expect::Any,
        );
        let filler = "x".repeat((count % 50) as usize * 100);
        let batch = batch.put(pod(&format!("filler-{}", count % 20)), "u", filler.into(), Expect::Any);
        store.persist(now, "pod", vec![0, (count % 251) as u8], Urgency::Soon);
        store.commit(now, batch).expect("committed");
        writeln!(out, "acknowledged {count}").and_then(|()| out.flush()).expect("the parent reads");
    }
}

// spec: NODE-04
#[test]
fn killed_agents_lose_nothing() {
    if let Ok(path) = env::var(VICTIM) {
        return victim(&path);
    }
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("state.redb");
    let mut random = Random(5);
    let mut last = 0;
    for _ in 0..30 {
        let mut victim = Command::new(env::current_exe().expect("this test"))
            .args(["--exact", "files::killed_agents_lose_nothing", "--nocapture"])
            .env(VICTIM, &path)
            .stdout(Stdio::piped())
            .spawn()
            .expect("started");
        let mut lines = BufReader::new(victim.stdout.take().expect("a pipe")).lines();
        // Kill the child after a random number of acknowledgements, sometimes while it is still opening.
        let mut output: Vec<_> = lines.by_ref().take(random.below(12)).map_while(Result::ok).collect();
        std::thread::sleep(Duration::from_micros(random.below(8000) as u64));
        victim.kill().expect("killed");
        victim.wait().expect("gone");
        output.extend(lines.map_while(Result::ok));
        let acknowledged = output.iter().filter_map(|line| line.strip_prefix("acknowledged ")?.parse().ok());
        let acknowledged: u64 = acknowledged.max().unwrap_or(last);

        let opened = Store::open(&path, options()).expect("open");
        assert_eq!(opened.set_aside, None);
        let count = body(&opened.store, "counter").and_then(|count| count.parse().ok()).unwrap_or(0);
        assert!(
            count == acknowledged || count == acknowledged + 1,
            "{count} is there, {acknowledged} was acknowledged"
        );
        assert!(count >= last);
        assert_eq!(body(&opened.store, "twin"), body(&opened.store, "counter"));
        if count > 0 {
            assert_eq!(opened.unreadable[0].bytes, [0, (count % 251) as u8]);
            assert!(opened.store.list(PODS).objects.len() >= 2);
        }
        last = count;
        // Drop the store without closing it, as if the agent were killed again.
        opened.store.commit(opened.now, Batch::new().fact("f", vec![])).expect("committed");
    }
    assert!(last > 30, "{last} commits");
}
