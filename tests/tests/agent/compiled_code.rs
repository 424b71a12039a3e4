//! The on-disk code cache: modules are compiled once, the cache size is limited, and corrupt entries are recompiled.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;

use husk_test_support::world::{World, shell, sleeper};
use serde_json::{Value, json};

/// Returns the content and inode of each cache file. A recompiled module has a different inode.
fn cache_files(world: &World) -> BTreeMap<String, (Vec<u8>, u64)> {
    let files = fs::read_dir(world.data.join("modules")).expect("a directory").map(|entry| entry.expect("readable"));
    let file = |entry: fs::DirEntry| {
        let inode = entry.metadata().expect("it exists").ino();
        (entry.file_name().to_string_lossy().into_owned(), (fs::read(entry.path()).expect("it exists"), inode))
    };
    files.map(file).collect()
}

/// Returns the spec of a pod with its own module.
fn pod(world: &World, name: &str) -> Value {
    let path = world.path(&format!("{name}.wat"));
    fs::write(&path, sleeper(name)).expect("written");
    json!({"terminationGracePeriodSeconds": 1, "containers": [{"name": "app", "image": path}]})
}

#[test]
fn nothing_is_compiled_twice() {
    let mut world = World::with_empty_cache(&[]);
    world.create("web", &shell("sleep 100000"));
    world.wait_until_running("web");
    let first = cache_files(&world);
    assert_eq!(first.len(), 1, "{:?}", first.keys());
    for graceful in [false, true] {
        match graceful {
            true => drop(world.terminate()),
            false => world.kill(),
        }
        world.start();
        world.wait_until_running("web");
        assert!(cache_files(&world) == first, "the cache file was rewritten");
    }
}

#[test]
fn corrupt_code_is_logged_and_recompiled() {
    let mut world = World::with_empty_cache(&[]);
    world.create("web", &shell("sleep 100000"));
    world.wait_until_running("web");
    let intact = cache_files(&world);
    let (name, (code, _)) = intact.first_key_value().expect("a file");
    let path = world.data.join("modules").join(name);
    let mut flipped = code.clone();
    flipped[code.len() / 2] ^= 1;
    for damaged in [&flipped[..], &code[..code.len() / 3], &[]] {
        world.kill();
        fs::write(&path, damaged).expect("written");
        let before = world.log().len();
        world.start();
        world.wait_until_running("web");
        let log = world.log().split_off(before);
        assert!(log.contains(name.as_str()) && log.contains("recompiling"), "{log}");
        // Compilation is deterministic.
        assert_eq!(fs::read(&path).expect("the file was recreated").len(), code.len());
        assert!(fs::read(&path).expect("the file was recreated") == *code);
    }
}

#[test]
fn cache_limit_evicts_least_recently_used_code() {
    let mut world = World::with_empty_cache(&[]);
    world.create("first", &pod(&world, "first"));
    world.wait_until_running("first");
    let before = cache_files(&world);
    let (oldest, (code, _)) = before.first_key_value().expect("a file");
    // Set a limit that fits two modules.
    world.kill();
    let limit = code.len() * 5 / 2;
    world.configure(&format!("husk: {{compiledCodeLimit: {limit}}}\n"));
    world.start();
    world.wait_until_running("first");
    for name in ["second", "third"] {
        world.create(name, &pod(&world, name));
        world.wait_until_running(name);
    }
    let cached = cache_files(&world);
    assert_eq!(cached.len(), 2, "{:?}", cached.keys());
    assert!(!cached.contains_key(oldest) && cached.values().map(|(code, _)| code.len()).sum::<usize>() <= limit);
    // A running container does not need its cache file, and a restarted one recreates it.
    world.wait_until_running("first");
    world.kill();
    world.start();
    for name in ["first", "second", "third"] {
        world.wait_until_running(name);
    }
    assert_eq!(cache_files(&world).len(), 2);
}
