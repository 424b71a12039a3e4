//! The rules by which a lock directory is taken over, for components and core modules.

use std::fs::{self, File};

use husk_core::io::Outcome;
use husk_engine::{Bounds, ContainerConfig, Engine, EngineConfig, Log, Mount};
use tempfile::TempDir;
use tokio::process::Command;

use crate::file_system::support::{PATH_TOOLS, check, config, layered, output, start_until, tree, words};

const DATABASE: &str = "db=SQLite format 3\0";
const EXISTS: &str = "AlreadyExists";

fn with_volume(guest: &str, volume: &TempDir) -> ContainerConfig {
    ContainerConfig { mounts: vec![Mount::new(volume.path(), "/data", false)], ..config(guest) }
}

#[tokio::test]
async fn lock_ends_with_its_instance() {
    for guest in PATH_TOOLS {
        let volume = tree(&[&format!("sub/{DATABASE}"), "alias->sub"]);
        let config = with_volume(guest, &volume);
        let lock = "mkdir:/data/sub/db.lock";

        let holder = start_until(ContainerConfig { args: words(&[lock, "sleep"]), ..config.clone() }, 1).await;
        let in_volume = ContainerConfig { working_dir: Some("/data/sub".into()), ..config.clone() };
        check(&config, &[(lock, EXISTS), ("mkdir:/data/alias/db.lock", EXISTS)]).await;
        check(&in_volume, &[("mkdir:db.lock", EXISTS)]).await;
        holder.kill();
        holder.wait().await;

        check(&in_volume, &[("mkdir:db.lock", "ok")]).await;
        check(&config, &[(lock, "ok"), (lock, EXISTS), ("rmdir:/data/alias/db.lock", "ok"), (lock, "ok")]).await;
    }
}

#[tokio::test]
async fn other_lock_directories_keep_their_meaning() {
    for guest in PATH_TOOLS {
        let volume = tree(&["text=notes", "empty=", "dir/", "opened=", DATABASE]);
        let config = with_volume(guest, &volume);

        for name in ["missing", "text", "empty", "dir", ""] {
            let lock = format!("mkdir:/data/{name}.lock");
            check(&config, &[(&lock, "ok")]).await;
            check(&config, &[(&lock, EXISTS)]).await;
        }

        // The holder of an ordinary lock has truncated the file.
        check(&config, &[("hold:/data/empty:0", "ok"), ("mkdir:/data/empty.lock", EXISTS)]).await;

        let open = ("hold:/data/opened:0", "ok");
        check(&config, &[open, ("mkdir:/data/opened.lock", "ok")]).await;
        check(&config, &[open, ("mkdir:/data/opened.lock", EXISTS)]).await;

        // SQLite's lock is an empty directory.
        let lock = "mkdir:/data/db.lock";
        check(&config, &[(lock, "ok"), ("write:/data/db.lock/pid", "ok")]).await;
        check(&config, &[(lock, EXISTS), ("remove-all:/data/db.lock", "ok"), ("write:/data/db.lock", "ok")]).await;
        check(&config, &[(lock, EXISTS), ("remove:/data/db.lock", "ok")]).await;
        std::os::unix::fs::symlink("dir", volume.path().join("db.lock")).expect("linked");
        check(&config, &[(lock, EXISTS)]).await;
    }
}

#[tokio::test]
async fn foreign_lock_is_kept_while_a_process_has_the_database_open() {
    let volume = tree(&[DATABASE, "db.lock/"]);
    let config = with_volume("path-tool", &volume);
    let lock = "mkdir:/data/db.lock";
    let open_elsewhere = || {
        let database = File::open(volume.path().join("db")).expect("opened");
        Command::new("sleep").arg("600").stdin(database).kill_on_drop(true).spawn().expect("started")
    };

    let mut holder = open_elsewhere();
    check(&config, &[(lock, EXISTS)]).await;
    holder.kill().await.expect("killed");
    check(&config, &[(lock, "ok")]).await;

    // The lock is now known to be Husk's, so an idle process does not protect it.
    let _idle = open_elsewhere();
    check(&config, &[(lock, "ok")]).await;
}

#[tokio::test]
async fn own_lock_is_invisible_beside_a_journal() {
    for guest in PATH_TOOLS {
        let volume = tree(&[DATABASE]);
        let config = with_volume(guest, &volume);
        let is_visible = async |steps: &[&str]| {
            let lines = output(&config, &[steps, &["size:/data/db.lock"]].concat()).await;
            lines.last().expect("a line") != "NotFound"
        };

        assert!(is_visible(&["mkdir:/data/db.lock", "write:/data/db-journal"]).await);
        assert!(!is_visible(&["mkdir:/data/db.lock"]).await);
        assert!(is_visible(&[]).await);
    }
}

#[tokio::test]
async fn lock_in_the_image_is_taken_over() {
    let (config, image) = layered("path-tool", &[DATABASE, "db.lock/"]);
    let lock = "mkdir:/db.lock";
    check(&config, &[(lock, "ok"), (lock, EXISTS), ("rmdir:/db.lock", "ok"), ("size:/db.lock", "NotFound")]).await;
    assert!(image.path().join("db.lock").is_dir());

    check(&ContainerConfig { read_only_root: true, ..config }, &[(lock, EXISTS)]).await;
}

#[tokio::test]
async fn held_locks_count_as_open_files() {
    let scratch_dir = Some(env!("CARGO_TARGET_TMPDIR").into());
    let cache_dir = Some(husk_prerequisites::built::code_cache());
    let bounds = Bounds { handles: 64, ..Bounds::default() };
    let engine =
        Engine::new(EngineConfig { scratch_dir, cache_dir, bounds, ..EngineConfig::default() }).expect("an engine");

    let volume = tree(&[]);
    (0..100).for_each(|number| fs::write(volume.path().join(number.to_string()), &DATABASE[3..]).expect("written"));
    let run = async |operations: &[&str]| {
        let steps = |number| operations.iter().map(move |operation| format!("{operation}:/data/{number}.lock"));
        let config = ContainerConfig { args: (0..100).flat_map(steps).collect(), ..with_volume("path-tool", &volume) };
        let container = engine.start(config, Log::default()).await.expect("started");
        (container.wait().await, container.detail())
    };

    assert_eq!(run(&["mkdir", "rmdir"]).await, (Outcome::Code(0), None));
    let (_, detail) = run(&["mkdir"]).await;
    assert!(detail.as_ref().is_some_and(|detail| detail.contains("too many open files")), "{detail:?}");
}
