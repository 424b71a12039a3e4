//! Containers share a root until they change it, and cannot tell.

use husk_core::io::Outcome;
use husk_engine::ContainerConfig;

use crate::file_system::support::{
    PATH_TOOLS, READS_NAMES, check, config, from_text, start, start_until, with_path, words,
};

#[tokio::test]
async fn root_is_created_by_the_first_change() {
    for guest in PATH_TOOLS {
        let run = |args: &[&str]| start_until(ContainerConfig { args: words(args), ..config(guest) }, args.len() - 1);
        let reader = run(&["list:/", "list:/tmp", "read:/missing", "mkdir:/tmp", "write:/dev/null", "sleep"]).await;
        let writer = run(&["list:/tmp", "write:/tmp/a", "sleep"]).await;

        assert!(!reader.scratch_paths()[0].exists());
        assert!(writer.scratch_paths()[0].join("tmp/a").is_file());
        check(&config(guest), &[("read:/tmp/a", "NotFound"), ("rename:/tmp:/b", "ok"), ("list:/", "b/ dev/ proc/")])
            .await;
        check(&config(guest), &[("list:/", "dev/ proc/ tmp/")]).await;

        // The public method returns directories that exist.
        assert!(reader.scratch_dirs()[0].join("tmp").is_dir());
    }
}

#[tokio::test]
async fn directory_that_was_opened_before_the_first_change_is_private_too() {
    // Opens `tmp`, creates `x` exclusively through that descriptor, and opens `tmp/x` through the root.
    let body = "(call $exit (i32.or (i32.or
        (call $open (i32.const 3) (i32.const 0) (i32.const 3) (i32.const 2) (i32.const 0))
        (call $open (i32.load (i32.const 1024)) (i32.const 4) (i32.const 1) (i32.const 5) (i32.const 0)))
        (call $open (i32.const 3) (i32.const 0) (i32.const 5) (i32.const 0) (i32.const 0))))";
    let module = with_path(READS_NAMES, "tmp/x", body);
    let lines = module.lines().filter(|line| !line.contains("fd_filestat_set_times"));
    let (config, _image) = from_text(&lines.collect::<Vec<_>>().join("\n"));

    for _ in 0..2 {
        assert_eq!(start(config.clone()).await.wait().await, Outcome::Code(0));
    }
}

#[tokio::test]
async fn times_of_an_open_directory_are_private() {
    let stat = r#"(import "wasi_snapshot_preview1" "fd_filestat_get" (func $stat (param i32 i32) (result i32)))"#;
    // Exits with 1 if `tmp` has the modification time that it then sets.
    let body = "(drop (call $open (i32.const 3) (i32.const 0) (i32.const 3) (i32.const 2) (i32.const 0)))
        (drop (call $stat (i32.load (i32.const 1024)) (i32.const 64)))
        (if (call $set_times (i32.load (i32.const 1024)) (i64.const 0) (i64.const 5000000000) (i32.const 4)) (then unreachable))
        (call $exit (i64.eq (i64.load (i32.const 112)) (i64.const 5000000000)))";
    let (config, _image) = from_text(&with_path(stat, "tmp", body));

    for _ in 0..2 {
        assert_eq!(start(config.clone()).await.wait().await, Outcome::Code(0));
    }
}
