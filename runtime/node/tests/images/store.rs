//! Tests of the image store alone: imports, names, corruption and power loss.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use husk_images::{ImageStore, ImagesConfig};
use serde_json::json;
use tar::EntryType;
use tempfile::TempDir;

use crate::images::layout::{Layer, Layout, tar_with_link};
use crate::images::support::{exits, module};

struct Fixture(TempDir);

impl Fixture {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("temp dir"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn store(&self) -> ImageStore {
        ImageStore::at(self.path("images"))
    }

    fn file(&self, name: &str, bytes: &[u8]) -> PathBuf {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("made");
        fs::write(&path, bytes).expect("written");
        path
    }

    fn names(&self) -> Vec<String> {
        self.store().list().expect("a list").into_iter().flat_map(|image| image.names).collect()
    }

    fn blobs(&self) -> usize {
        count(&self.path("images/blobs/sha256"))
    }
}

fn count(dir: &Path) -> usize {
    fs::read_dir(dir).map_or(0, Iterator::count)
}

#[test]
fn names_are_normalized_and_blobs_are_shared() {
    let fixture = Fixture::new();
    let file = fixture.file("App.wasm", &exits(1));
    let store = fixture.store();
    let first = store.import(&file, None).expect("imported");
    assert_eq!(first[0].names, ["docker.io/library/app:latest"]);
    let again = store.import(&file, Some("Example.com/app:1.0")).expect("imported");
    assert_eq!(again[0].digest, first[0].digest);
    assert_eq!(store.list().expect("a list").len(), 1);
    // Manifest, config and module.
    assert_eq!(fixture.blobs(), 3);

    assert_eq!(store.remove("app").expect("removed"), ["docker.io/library/app:latest"]);
    assert_eq!(fixture.blobs(), 3);
    store.remove(&first[0].digest.hex()[..12]).expect("removed");
    assert_eq!((fixture.names().len(), fixture.blobs()), (0, 0));
    assert!(store.remove("app").is_err_and(|error| error.to_string().contains("no image `app`")));
}

#[test]
fn directory_import_is_reproducible() {
    let fixture = Fixture::new();
    for copy in ["a/tools", "b/tools"] {
        fixture.file(&format!("{copy}/bin/one.wasm"), &exits(1));
        fixture.file(&format!("{copy}/bin/two.wasm"), &exits(2));
        fixture.file(&format!("{copy}/entrypoint"), b"bin/two.wasm --flag\n");
        std::os::unix::fs::symlink("one.wasm", fixture.path(copy).join("bin/uno.wasm")).expect("linked");
    }
    // The same bytes, once written and once as a hole.
    fixture.file("a/tools/zeros", &[0; 1 << 16]);
    fs::File::create(fixture.path("b/tools/zeros")).and_then(|file| file.set_len(1 << 16)).expect("made");
    let import = |copy| fixture.store().import(&fixture.path(copy), None).expect("imported").remove(0);
    assert_eq!(import("a/tools"), import("b/tools"));
    assert_eq!(fixture.names(), ["docker.io/library/tools:latest"]);
    let root = fixture.path("images/roots").read_dir().expect("roots").next().expect("one").expect("an entry").path();
    assert!(root.join("bin/uno.wasm").is_symlink());
}

#[test]
fn layout_imports_equally_as_directory_and_tar() {
    let fixture = Fixture::new();
    let layout = Layout::new(&fixture.path("stick"));
    let digest = layout.add("registry.example.com/app:1", &[Layer::Module("app.wasm", &exits(1))], "{}");
    layout.add("2", &[Layer::Module("app.wasm", &exits(2))], "{}");
    layout.as_tar(&fixture.path("stick.tar"));
    for path in ["stick", "stick.tar"] {
        let imported = fixture.store().import(&fixture.path(path), None).expect("imported");
        assert_eq!(imported.len(), 2);
        assert_eq!(imported[0].digest, digest);
        assert_eq!(fixture.names(), ["docker.io/library/stick:2", "registry.example.com/app:1"]);
        fixture.store().prune().expect("emptied");
        let one = fixture.store().import(&fixture.path(path), Some("stick:2")).expect("imported");
        assert_eq!(one[0].names, ["docker.io/library/stick:2"]);
        fixture.store().prune().expect("emptied");
        let error = fixture.store().import(&fixture.path(path), Some("other:1")).expect_err("refused").to_string();
        assert!(error.contains("registry.example.com/app:1"), "{error}");
    }
}

#[test]
fn multi_platform_import_selects_wasm() {
    let fixture = Fixture::new();
    let layout = Layout::new(&fixture.path("app"));
    let for_platform = |code: u32, os: &str, architecture: &str| {
        let mut manifest = layout.manifest(&[Layer::Module("app.wasm", &exits(code))], "{}");
        manifest["platform"] = json!({ "os": os, "architecture": architecture });
        manifest
    };
    let kinds = [(1, "linux", "amd64"), (2, "wasip1", "wasm"), (3, "unknown", "unknown")];
    let manifests: Vec<_> = kinds.map(|(code, os, architecture)| for_platform(code, os, architecture)).into();
    let index = |manifests: &[serde_json::Value]| {
        let index = json!({ "schemaVersion": 2, "manifests": manifests }).to_string();
        layout.blob("application/vnd.oci.image.index.v1+json", index.as_bytes())
    };
    layout.tag("1", index(&manifests));
    let imported = fixture.store().import(&fixture.path("app"), None).expect("imported");
    assert_eq!(manifests[1]["digest"], imported[0].digest.to_string());

    let arm = for_platform(4, "linux", "arm64");
    layout.tag("1", index(&[manifests[0].clone(), arm]));
    let error = fixture.store().import(&fixture.path("app"), None).expect_err("refused").to_string();
    assert!(error.contains("linux/amd64, linux/arm64") && error.contains("wasm"), "{error}");
}

/// A rejected import also leaves nothing behind.
#[test]
fn invalid_image_is_rejected_with_path_and_reason() {
    let fixture = Fixture::new();
    let refused = |path: &Path, fragments: &[&str]| {
        let error = fixture.store().import(path, Some("app:1")).expect_err("refused").to_string();
        let file = path.file_name().expect("a name").to_string_lossy();
        for fragment in fragments.iter().copied().chain([&*file]) {
            assert!(error.contains(fragment), "`{fragment}` is not in: {error}");
        }
        assert!(!error.contains("staging"), "{error}");
        assert_eq!((fixture.names().len(), fixture.blobs()), (0, 0), "{error}");
        assert_eq!(count(&fixture.path("images/staging")), 0, "{error}");
    };
    refused(&fixture.file("script.wasm", b"#!/bin/sh\n"), &["not a Wasm file", "script"]);
    refused(&fixture.file("cut.wasm", b"\0asm\x01\0\0\0\x01\x40\x01\x60"), &["truncated"]);
    refused(&fixture.file("nothing.tar", &[0; 10240]), &["not a Wasm file"]);
    let big = fixture.path("big.wasm");
    fs::File::create(&big).and_then(|file| file.set_len(1 << 30)).expect("made");
    refused(&big, &["bigger than"]);
    refused(Path::new("/dev/zero"), &["not a regular file"]);
    fixture.file("empty/readme.txt", b"");
    refused(&fixture.path("empty"), &["no Wasm module"]);

    let layer = |name: &str, layers: &[Layer<'_>]| {
        Layout::new(&fixture.path(name)).add("1", layers, "{}");
        fixture.path(name)
    };
    let wrong = |name: &str, change: &dyn Fn(&[u8]) -> Vec<u8>| {
        let layout = Layout::new(&fixture.path(name));
        let module = layout.blob("application/wasm", &exits(1));
        layout.add("1", &[Layer::Module("app.wasm", &exits(1))], "{}");
        let path = layout.blob_path(&module);
        fs::write(&path, change(&fs::read(&path).expect("read"))).expect("changed");
        fixture.path(name)
    };
    refused(&wrong("changed", &|_| exits(2)), &["has the digest", "copy the image again"]);
    refused(&wrong("shortened", &|bytes| bytes[..bytes.len() / 2].to_vec()), &["is truncated"]);
    refused(&wrong("lengthened", &|bytes| [bytes, b"more"].concat()), &["has the digest"]);
    refused(&layer("xz", &[Layer::Raw("application/vnd.oci.image.layer.v1.tar+xz", b"x")]), &["tar+xz", "gzip"]);
    refused(
        &layer("garbage", &[Layer::Raw("application/vnd.oci.image.layer.v1.tar+gzip", b"no gzip")]),
        &["layer sha256:"],
    );
    refused(&layer("linux", &[Layer::Tar(&[("bin/sh", b"\x7fELF")])]), &["no Wasm module", "cannot run Linux images"]);
    refused(&layer("void", &[Layer::Raw("application/wasm", b"")]), &["it is empty"]);

    let gone = Layout::new(&fixture.path("gone"));
    let module = gone.blob("application/wasm", &exits(1));
    gone.add("1", &[Layer::Module("app.wasm", &exits(1))], "{}");
    fs::remove_file(gone.blob_path(&module)).expect("removed");
    refused(&fixture.path("gone"), &["is missing"]);
    gone.as_tar(&fixture.path("gone.tar"));
    refused(&fixture.path("gone.tar"), &["is missing"]);
    let whole = fs::read(fixture.path("gone.tar")).expect("read");
    refused(&fixture.file("half.tar", &whole[..whole.len() / 2]), &["half.tar"]);
}

#[test]
fn layers_cannot_escape_the_image_root() {
    let fixture = Fixture::new();
    let victim = fixture.file("victim", b"untouched");
    let good = ("app.wasm", &exits(1)[..]);
    let outside = victim.to_string_lossy().into_owned();
    let dir = fixture.0.path().to_string_lossy().into_owned();
    let up = format!("{}victim", "../".repeat(12));
    let layers: [(&str, Vec<u8>); 6] = [
        ("parent", crate::images::layout::tar_of(&[good, (&up, b"bad")])),
        ("whiteout", crate::images::layout::tar_of(&[good, ("a/.wh...", b"")])),
        ("folder-link", tar_with_link(EntryType::Symlink, "d", &dir, &[good, ("d/victim", b"bad")])),
        ("whiteout-link", tar_with_link(EntryType::Symlink, "d", &dir, &[good, ("d/.wh.victim", b"")])),
        ("hard-link", tar_with_link(EntryType::Link, "l", &outside, &[good])),
        ("hard-link-up", tar_with_link(EntryType::Link, "l", &up, &[good])),
    ];
    for (name, layer) in layers {
        let tar = "application/vnd.oci.image.layer.v1.tar";
        Layout::new(&fixture.path(name)).add("1", &[Layer::Raw(tar, &layer)], "{}");
        let error = fixture.store().import(&fixture.path(name), None).expect_err(name).to_string();
        assert!(error.contains(name) && error.contains("layer sha256:"), "{error}");
        assert_eq!(fs::read(&victim).expect("there"), b"untouched", "{name}");
    }
    // Absolute paths are relative to the image's root. A replaced symlink is not written through.
    let link = tar_with_link(EntryType::Symlink, "data", &outside, &[("/app.wasm", &exits(1)), ("data", b"own")]);
    Layout::new(&fixture.path("fine")).add("1", &[Layer::Raw("application/vnd.oci.image.layer.v1.tar", &link)], "{}");
    fixture.store().import(&fixture.path("fine"), None).expect("imported");
    assert_eq!(fs::read(&victim).expect("there"), b"untouched");
}

#[test]
fn damaged_index_falls_back_to_previous() {
    let fixture = Fixture::new();
    let file = fixture.file("app.wasm", &exits(1));
    fixture.store().import(&file, Some("app:1")).expect("imported");
    fixture.store().import(&file, Some("app:2")).expect("imported");
    let index = fixture.path("images/index.json");
    let whole = fs::read(&index).expect("read");
    fs::remove_file(fixture.path("images/.index.json.spare")).expect("removed");
    for damage in [&whole[..whole.len() / 2], b"", b"\0\0\0\0"] {
        fs::write(&index, damage).expect("damaged");
        assert_eq!(fixture.names(), ["docker.io/library/app:1"]);
    }
    fixture.store().import(&file, Some("app:3")).expect("imported");
    assert_eq!(fixture.names(), ["docker.io/library/app:1", "docker.io/library/app:3"]);
    fs::write(&index, br#"{"version": 99, "images": 5}"#).expect("written");
    let error = fixture.store().list().expect_err("refused").to_string();
    assert!(error.contains("newer husk") && error.contains("index.json"), "{error}");
}

#[test]
fn unreadable_index_removes_no_blob() {
    for unreadable in ["images/index.json.old", "images/.index.json.spare"] {
        let fixture = Fixture::new();
        fixture.store().import(&fixture.file("app.wasm", &exits(1)), None).expect("imported");
        fixture.file("images/index.json", b"\0\0");
        fs::remove_file(fixture.path("images/.index.json.spare")).expect("removed");
        fs::create_dir(fixture.path(unreadable)).expect("made");

        let error = fixture.store().prune().expect_err("refused").to_string();
        assert!(error.contains(unreadable), "{error}");
        assert_eq!(fixture.blobs(), 3);
    }
}

/// Simulates a power loss with the files that an interrupted import leaves.
#[test]
fn interrupted_import_is_cleaned_up() {
    let fixture = Fixture::new();
    fixture.store().import(&fixture.file("app.wasm", &exits(1)), None).expect("imported");
    let before = fixture.store().list().expect("a list");
    let stray = "0".repeat(64);
    fixture.file("images/staging/abandoned/blobs/half", b"bytes");
    fixture.file("images/staging/abandoned/owner", b"");
    fixture.file(&format!("images/blobs/sha256/{stray}"), b"no index names it");
    fixture.file(&format!("images/roots/{stray}/app.wasm"), b"nor this");
    fixture.file("images/index.json.new", b"{\"half\":");
    assert_eq!(fixture.store().list().expect("a list").len(), before.len());
    // The next import removes the leftovers first, even if it then fails.
    fixture.store().import(&fixture.file("bad.wasm", b"no module"), None).expect_err("refused");
    assert_eq!((fixture.blobs(), count(&fixture.path("images/staging"))), (3, 0));
    fixture.store().import(&fixture.file("other.wasm", &exits(2)), None).expect("imported");
    assert_eq!(
        (fixture.blobs(), count(&fixture.path("images/staging")), count(&fixture.path("images/roots"))),
        (6, 0, 0)
    );
    assert_eq!(fixture.names().len(), 2);
}

#[test]
fn gc_removes_lru_images_and_keeps_young_ones() {
    let fixture = Fixture::new();
    for (n, name) in ["a", "b", "c"].iter().enumerate() {
        let code = u32::try_from(n).expect("small");
        fixture.store().import(&fixture.file("app.wasm", &exits(code)), Some(name)).expect("imported");
    }
    let used = |name: &str, ago: u64| {
        let digest = fixture.store().find(name).expect("there").digest;
        let lease = fs::File::create(fixture.path("images/leases").join(digest.hex())).expect("made");
        lease.set_modified(SystemTime::now() - Duration::from_secs(ago)).expect("set");
    };
    used("a", 100);
    used("b", 100_000);
    let collect = |config: ImagesConfig, wanted: &[&str]| {
        let wanted: BTreeSet<String> = wanted.iter().map(|name| (*name).to_string()).collect();
        fixture.store().collect(&config, &wanted).expect("collected")
    };
    let plenty = ImagesConfig { high_threshold_percent: 100, low_threshold_percent: 99, ..ImagesConfig::default() };
    assert_eq!(collect(plenty.clone(), &[]).removed, []);
    let full = ImagesConfig { high_threshold_percent: 1, low_threshold_percent: 0, ..ImagesConfig::default() };
    let young = collect(full.clone(), &[]);
    assert!(young.removed.is_empty() && young.missing > 0, "{young:?}");
    let old = ImagesConfig { maximum_age: Duration::from_secs(3600), ..plenty };
    assert_eq!(collect(old.clone(), &["b:latest"]).removed, []);
    assert_eq!(collect(old, &[]).removed.len(), 1);
    assert_eq!(fixture.names(), ["docker.io/library/a:latest", "docker.io/library/c:latest"]);
    let none_is_young = ImagesConfig { minimum_age: Duration::ZERO, ..full };
    let c = fixture.store().find("c").expect("there").digest;
    let a = fixture.store().find("a").expect("there").digest;
    let both = collect(none_is_young, &[]);
    // `c` has never been used, and its import is more recent than the last use of `a`.
    assert_eq!(both.removed, [a, c]);
    assert!(both.freed > 0 && both.missing > 0, "{both:?}");
    assert_eq!(fixture.blobs(), 0);
}

#[test]
fn invalid_gc_settings_name_their_field() {
    let default = ImagesConfig::default;
    assert_eq!(default().problems(), [""; 0]);
    let high = ImagesConfig { high_threshold_percent: 101, ..default() };
    assert!(high.problems()[0].contains("imageGCHighThresholdPercent"));
    let low = ImagesConfig { low_threshold_percent: 85, ..default() };
    assert!(low.problems()[0].contains("imageGCLowThresholdPercent"));
    let age = ImagesConfig { maximum_age: Duration::from_secs(60), ..default() };
    assert!(age.problems()[0].contains("imageMaximumGCAge"));
}

/// Concurrent imports and removals lose no image and leave no stray files.
#[test]
fn concurrent_imports_and_removals_keep_store_consistent() {
    let fixture = Fixture::new();
    std::thread::scope(|scope| {
        for n in 0..4_u32 {
            let fixture = &fixture;
            scope.spawn(move || {
                let file = fixture.file(&format!("app{n}.wasm"), &module(&format!("(call $exit (i32.const {n}))")));
                for round in 0..5 {
                    fixture.store().import(&file, Some(&format!("app{n}:{round}"))).expect("imported");
                    fixture.store().import(&file, Some("shared")).expect("imported");
                    fixture.store().remove(&format!("app{n}:{round}")).expect("removed");
                    fixture.store().import(&file, Some(&format!("app{n}:last"))).expect("imported");
                }
            });
        }
    });
    let names = fixture.names();
    for n in 0..4 {
        assert!(names.contains(&format!("docker.io/library/app{n}:last")), "{names:?}");
    }
    assert_eq!((fixture.blobs(), count(&fixture.path("images/staging"))), (12, 0));
}
