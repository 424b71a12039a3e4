//! SQLite in guests that are killed, and beside other writers.

use std::fs;
use std::time::Duration;

use husk_core::io::{Outcome, Trap};
use husk_engine::{Container, ContainerConfig, Mount};
use husk_prerequisites::built::has_c_guests;
use tempfile::TempDir;

use crate::file_system::support::{config, output, start, start_until, tree, words};

const DATABASE: &str = "/data/a.db";
const LOCKED: &str = "database is locked";

const CREATE: &str = "create table t(n, padding);
    with recursive r(i) as (select 1 union all select i + 1 from r where i < 500)
    insert into t select 1, zeroblob(1000) from r";
/// Starts a transaction that is too large for the cache, so that SQLite writes a part of it to the database.
const SPILL: &str = "begin; pragma cache_size = 5; update t set n = 2";
const SUM: &str = "select sum(n) from t";
const CHECK: &str = "pragma integrity_check";

fn tool(volume: &TempDir, steps: &[&str]) -> ContainerConfig {
    let mounts = vec![Mount::new(volume.path(), "/data", false)];
    ContainerConfig { args: words(&[&[DATABASE], steps].concat()), mounts, ..config("sql-tool") }
}

async fn run(volume: &TempDir, steps: &[&str]) -> Vec<String> {
    output(&tool(volume, &[]), &[&[DATABASE], steps].concat()).await
}

/// Starts a container that performs these steps and then sleeps.
async fn hold(volume: &TempDir, steps: &[&str]) -> Container {
    start_until(tool(volume, &[steps, &["sleep"]].concat()), steps.len()).await
}

async fn kill(container: Container) {
    container.kill();
    assert_eq!(container.wait().await, Outcome::Signal(9));
}

#[tokio::test]
async fn killed_transaction_is_rolled_back() {
    if !has_c_guests() {
        return;
    }
    let volume = tree(&[]);
    run(&volume, &[CREATE]).await;
    let committed = fs::read(volume.path().join("a.db")).expect("a database");

    let writer = hold(&volume, &[SPILL]).await;
    assert_eq!(run(&volume, &[SUM, "delete from t"]).await, [LOCKED; 2]);
    kill(writer).await;
    assert!(volume.path().join("a.db.lock").is_dir());
    assert!(fs::read(volume.path().join("a.db")).expect("a database") != committed, "nothing was written");

    // The successor excludes others in turn, and is killed too.
    let successor = hold(&volume, &[SPILL]).await;
    assert_eq!(run(&volume, &[SUM]).await, [LOCKED]);
    kill(successor).await;

    assert_eq!(run(&volume, &[SUM, CHECK]).await, ["500", "ok"]);
    assert_eq!(fs::read_dir(volume.path()).expect("listed").count(), 1, "the lock and the journal are gone");
}

#[tokio::test]
async fn new_database_opens_after_kill() {
    if !has_c_guests() {
        return;
    }

    // The first leaves an empty file, and the second one without a header.
    for steps in [&["begin immediate"][..], &["begin; pragma cache_size = 5", CREATE]] {
        let volume = tree(&[]);
        let writer = hold(&volume, steps).await;
        assert_eq!(run(&volume, &[CREATE]).await, [LOCKED]);
        kill(writer).await;

        let left = fs::read(volume.path().join("a.db")).expect("a file");
        assert!(!left.starts_with(b"SQLite") && left.is_empty() == (steps.len() == 1));
        assert_eq!(run(&volume, &[CREATE, SUM, CHECK]).await, ["done", "500", "ok"]);
    }
}

#[tokio::test]
async fn database_opens_after_oom_kill() {
    if !has_c_guests() {
        return;
    }
    let volume = tree(&[]);

    let config = ContainerConfig { memory_limit: Some(32 << 20), ..tool(&volume, &[CREATE, SPILL, "allocate"]) };
    assert_eq!(start(config).await.wait().await, Outcome::Trap(Trap::OutOfMemory));
    assert_eq!(run(&volume, &[SUM, CHECK]).await, ["500", "ok"]);
}

#[tokio::test]
async fn write_ahead_log_is_recovered() {
    if !has_c_guests() {
        return;
    }
    let volume = tree(&[]);
    let exclusive = "pragma locking_mode = exclusive";
    let wal = "pragma journal_mode = wal";
    assert_eq!(run(&volume, &[wal]).await, ["delete"]);

    let writer = hold(&volume, &[exclusive, wal, CREATE, SPILL]).await;
    assert_eq!(run(&volume, &[exclusive, SUM]).await, ["exclusive", LOCKED]);
    kill(writer).await;

    assert!(volume.path().join("a.db-wal").exists());
    assert_eq!(run(&volume, &[SUM]).await, ["unable to open database file"]);
    assert_eq!(run(&volume, &[exclusive, SUM, CHECK]).await, ["exclusive", "500", "ok"]);
}

#[tokio::test]
async fn exec_commands_share_a_database_in_the_root() {
    if !has_c_guests() {
        return;
    }
    let args = words(&["/a.db", CREATE, "sleep"]);
    let container = start_until(ContainerConfig { args, ..config("sql-tool") }, 1).await;
    let exec = async |steps: &[&str]| {
        let mut exec = container.exec(&words(&[&["sql-tool", "a.db"], steps].concat())).await.expect("started");
        String::from_utf8(exec.wait().await.output).expect("text")
    };

    let (sender, mut lines) = tokio::sync::mpsc::channel(8);
    let streams = husk_engine::Streams { stdin: None, stdout: Some(sender), stderr: None, tty: false };
    let mut writer = container.spawn(&words(&["sql-tool", "a.db", SPILL, "sleep"]), streams).await.expect("started");
    assert!(lines.recv().await.expect("output").starts_with(b"done"));
    assert_eq!(exec(&[SUM]).await.trim(), LOCKED);

    writer.kill();
    writer.wait().await;
    assert_eq!(exec(&[SUM, CHECK]).await, "500\nok\n");
}

#[tokio::test]
async fn live_writers_lose_nothing_beside_killed_ones() {
    const ROUNDS: u64 = 8;
    const COMMITS: u64 = 25;
    if !has_c_guests() {
        return;
    }
    let volume = tree(&[]);
    run(&volume, &["create table log(writer, position); create table total(n); insert into total values (0)"]).await;

    // Two transactions that overlap would get the same position. A kill loses nothing that is in the page cache.
    let settings = "repeat 1 pragma busy_timeout = 120000; pragma synchronous = off";
    let repeat = |writer: &str, count: u64| {
        format!(
            "repeat {count} begin immediate; update total set n = n + 1; \
             insert into log select '{writer}', n from total; commit"
        )
    };

    for round in 0..ROUNDS {
        let steps = [settings, &repeat("killed", 1), &repeat("killed", 1_000_000)];
        let victim = start_until(tool(&volume, &steps), 2).await;
        let steps = [settings, &repeat("live", COMMITS)];
        let killer = async {
            tokio::time::sleep(Duration::from_millis(round * 7)).await;
            kill(victim).await;
        };

        let (first, second, ()) = tokio::join!(run(&volume, &steps), run(&volume, &steps), killer);
        assert_eq!([first, second], [["done"; 2]; 2]);
    }

    let live = "select count(*) from log where writer = 'live'";
    let is_serial = "select count(*) = n and count(distinct position) = n from log, total";
    assert_eq!(run(&volume, &[live, is_serial, CHECK]).await, [&*(2 * ROUNDS * COMMITS).to_string(), "1", "ok"]);
}
