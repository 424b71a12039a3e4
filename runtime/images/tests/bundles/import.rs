//! Tests for importing and removing bundles.

use std::cell::Cell;
use std::fs;

use husk_api::manifest::{Catalog, Review, ServedKind};
use husk_engine::{ENGINE_VERSION, Metering, Target};
use husk_images::ImageTable;
use husk_images::bundle::{
    BuildOptions, ForNode, InstalledContents, Installer, Plan, Signed, Trust, build, installed, remove, sign, take,
};
use serde_json::json;

use crate::bundles::support::{BundleDir, Fixture, blob_path, fake_compile, file, key, pod};

/// Returns the names of the pods in the node's bundle pods file.
fn pods(fixture: &Fixture) -> Vec<String> {
    let text = fs::read_to_string(fixture.data().join("bundle-pods/edge.yaml")).unwrap_or_default();
    let pods = text.lines().filter_map(|line| line.strip_prefix("metadata: {name: ")?.strip_suffix('}'));
    pods.map(str::to_owned).collect()
}

fn images(fixture: &Fixture) -> Vec<String> {
    fixture.store().list().expect("listed").into_iter().flat_map(|image| image.names).collect()
}

#[test]
fn trust_settings_decide_whether_bundle_is_imported() {
    let (key, trusted) = key();
    let (other, _) = crate::bundles::support::key();
    let id = key.public().id();
    let no_keys = Trust::default();
    for (signers, trust, signed_only, wanted) in [
        (vec![], &no_keys, false, Ok(Signed::Not)),
        (vec![], &trusted, false, Ok(Signed::Not)),
        (vec![], &trusted, true, Err("not signed, but a signature is required")),
        (vec![&key], &no_keys, false, Ok(Signed::Unknown(vec![id]))),
        (vec![&key], &no_keys, true, Err("which is not trusted here")),
        (vec![&key], &trusted, true, Ok(Signed::By(id))),
        (vec![&other], &trusted, false, Ok(Signed::Unknown(vec![other.public().id()]))),
        (vec![&other], &trusted, true, Err("which is not trusted here")),
        (vec![&other, &key], &trusted, true, Ok(Signed::By(id))),
    ] {
        let fixture = Fixture::new();
        let path = fixture.build_for("edge.tar", &["one"], &[Target::here(), Target::Pulley32]);
        for key in signers {
            sign(&path, key).expect("signed");
        }
        let before = fixture.snapshot();
        match (fixture.import(&path, &trust.clone().signed_only(signed_only)), wanted) {
            (Ok(taken), Ok(wanted)) => {
                assert_eq!(taken.signed, wanted);
                assert_eq!(
                    (pods(&fixture), images(&fixture)),
                    (vec!["one".into()], vec!["docker.io/library/one:latest".into()])
                );
                let index = fs::read_to_string(fixture.data().join("images/index.json")).expect("read");
                assert_eq!(index.contains("\"code\""), taken.signed.key().is_some(), "{index}");
                let note = &taken.images[0].notes[0];
                let why = if taken.signed.key().is_some() { "this is " } else { "signed by a trusted key" };
                assert!(note.contains("code for ") && note.contains(why), "{note}");
            }
            (Err(error), Err(wanted)) => {
                assert!(error.to_string().contains(wanted), "{error}");
                assert_eq!(fixture.snapshot(), before);
            }
            (taken, wanted) => panic!("{:?} is not {wanted:?}", taken.map(|taken| taken.signed)),
        }
    }
}

#[test]
fn bundle_replaces_previous_version() {
    let fixture = Fixture::new();
    let trust = Trust::default();
    let first = fixture.build("first.tar", &["one", "two"]);
    let second = fixture.build("second.tar", &["two", "three"]);
    let taken = fixture.import(&first, &trust).expect("taken");
    assert_eq!((taken.pods, taken.replaces), (vec!["default/one".to_owned(), "default/two".to_owned()], None));
    assert_eq!(fixture.import(&first, &trust).expect("taken again").replaces, None);
    let replaced = fixture.import(&second, &trust).expect("taken");
    assert_eq!((replaced.replaces, pods(&fixture)), (Some(taken.digest), vec!["three".to_owned(), "two".to_owned()]));
    let known = installed(&fixture.data()).expect("listed");
    assert_eq!(
        known.iter().map(|bundle| (&*bundle.name, bundle.digest)).collect::<Vec<_>>(),
        [("edge", replaced.digest)]
    );
    assert!(remove("edge", &fixture.data()).expect("removed"));
    assert!(!remove("edge", &fixture.data()).expect("looked"));
    assert!(pods(&fixture).is_empty() && installed(&fixture.data()).expect("listed").is_empty());
}

#[test]
fn import_is_atomic() {
    let fixture = Fixture::new();
    let trust = Trust::default();
    fixture.import(&fixture.build("first.tar", &["one"]), &trust).expect("taken");
    let before = fixture.snapshot();
    // The last image is not a valid module, which is detected when it is opened.
    let dir = BundleDir(fixture.build("second", &["one", "two"]));
    dir.manifest(2, |manifest| {
        let named = dir.blob(b"\0asm but nothing else");
        for field in ["digest", "size"] {
            manifest["layers"][0][field] = named[field].clone();
        }
    });
    let error = fixture.import(&dir.0, &trust).expect_err("no module").to_string();
    assert!(error.contains("/second: ") && error.contains("truncated"), "{error}");
    assert_eq!(fixture.snapshot(), before);
    // A pod that this node rejects.
    let dir = BundleDir(fixture.build("third", &["one", "two"]));
    dir.manifest(0, |manifest| {
        let named = dir.blob(
            b"apiVersion: v1\nkind: Pod\nmetadata: {name: two}\nspec: {containers: [{name: app, image: ./x.wasm}]}\n",
        );
        for field in ["digest", "size"] {
            manifest["layers"][1][field] = named[field].clone();
        }
    });
    let error = fixture.import(&dir.0, &trust).expect_err("no pod").to_string();
    assert!(error.contains("two.yaml, document 1, line 4: spec.containers[0].image: a path cannot be"), "{error}");
    assert_eq!(fixture.snapshot(), before);
    // The pods file cannot be written, because a directory is in its place.
    let file = fixture.data().join("bundle-pods/edge.yaml");
    fs::remove_file(&file).expect("removed");
    fs::create_dir_all(file.join("in the way")).expect("made");
    let before = fixture.snapshot();
    let error =
        fixture.import(&fixture.build("fourth.tar", &["one", "two"]), &trust).expect_err("in the way").to_string();
    assert!(error.contains("edge.yaml: "), "{error}");
    let mut after = fixture.snapshot();
    // The rollback rewrote the previous index.
    after.retain(|name, _| name != "images/index.json.old" && name != "images/.index.json.spare");
    assert!(after.iter().all(|(name, bytes)| before.get(name) == Some(bytes)), "{:?}", after.keys());
}

/// Simulates a power loss between the index commit and the rename of the pods file.
#[test]
fn staged_pods_file_is_recovered_from_the_index() {
    let fixture = Fixture::new();
    let trust = Trust::default();
    let (file, new) = (fixture.data().join("bundle-pods/edge.yaml"), fixture.data().join("bundle-pods/.edge.yaml.new"));
    fixture.import(&fixture.build("first.tar", &["one"]), &trust).expect("taken");
    // The index was not yet written, so the staged file is discarded.
    fs::write(&new, "not that").expect("written");
    fixture.import(&fixture.build("other", &["one"]), &trust).expect("taken");
    assert!(!new.exists());
    assert_eq!(pods(&fixture), ["one"]);
    // The index was written, so the staged file is committed.
    fixture.import(&fixture.build("second.tar", &["two"]), &trust).expect("taken");
    fs::rename(&file, &new).expect("renamed");
    let bad = fixture.path("bad.tar");
    fs::write(&bad, "no tar").expect("written");
    take(&bad, &fixture.data(), &trust, &ForNode::default()).expect_err("no bundle");
    assert!(new.exists(), "a failed import changes nothing");
    fixture.import(&fixture.build("third.tar", &["two"]), &trust).expect("taken");
    assert!(file.exists() && !new.exists());
    assert_eq!(pods(&fixture), ["two"]);
}

/// Simulates a power loss before and after the index commit of a removal.
#[test]
fn interrupted_removal_is_whole_or_absent() {
    let fixture = Fixture::new();
    let data = fixture.data();
    let (file, marker) = (data.join("bundle-pods/edge.yaml"), data.join("bundle-pods/.edge.yaml.new"));
    fixture.import(&fixture.build("first.tar", &["one"]), &Trust::default()).expect("taken");
    let text = fs::read(&file).expect("read");

    fs::write(&marker, "").expect("written");
    husk_images::bundle::finish_interrupted_import(&data).expect("recovered");
    assert!(file.exists() && !marker.exists());

    assert!(husk_images::bundle::remove("edge", &data).expect("removed"));
    fs::write(&file, text).and_then(|()| fs::write(&marker, "")).expect("written");
    husk_images::bundle::finish_interrupted_import(&data).expect("recovered");
    assert!(!file.exists() && !marker.exists());
}

#[test]
fn code_for_another_engine_is_kept_for_the_other_slot() {
    let fixture = Fixture::new();
    let (key, trust) = key();
    let dir = BundleDir(fixture.build_for("edge", &["one"], &[Target::here()]));
    dir.manifest(1, |manifest| manifest["layers"][1]["annotations"]["dev.husk.code.engine"] = json!("47"));
    sign(&dir.0, &key).expect("signed");
    let taken = fixture.import(&dir.0, &trust).expect("taken");
    let here = Target::here();
    let wanted = format!("code for {here} (engine 47, fuel) is ignored: this is {here} with engine {ENGINE_VERSION}");
    assert_eq!(taken.images[0].notes, [wanted]);
    let code = dir.json(&blob_path(&dir.json("index.json")["manifests"][1]))["layers"][1].clone();
    assert!(fixture.data().join("images").join(blob_path(&code)).exists());
    let lacking = |engine: &str| fixture.store().images_without_code(engine, Metering::Fuel).expect("a list").len();
    assert_eq!((lacking("47"), lacking(ENGINE_VERSION)), (0, 1));
    // A plain image import accepts no code.
    let imported = fixture.store().import(&dir.0, None).expect("imported");
    assert_eq!(imported.len(), 1);
    assert!(
        imported[0].notes[0].contains("of a bundle signed by a trusted key accepts code"),
        "{:?}",
        imported[0].notes
    );
}

#[test]
fn bundle_without_usable_code_is_rejected_without_compiler() {
    let (fixture, (key, trust), here) = (Fixture::new(), key(), Target::here());
    let node = |metering| ForNode { metering, has_compiler: false, ..ForNode::default() };
    let signed = |path: std::path::PathBuf| sign(&path, &key).map(|_| path).expect("signed");
    let good = signed(fixture.build_for("good.tar", &["one"], &[here]));
    take(&good, &fixture.data(), &trust, &node(Metering::Fuel)).expect("taken");
    let before = fixture.snapshot();
    // Only the last image has code for a different engine version.
    let old = BundleDir(fixture.build_for("old", &["one", "two"], &[here]));
    old.manifest(2, |manifest| manifest["layers"][1]["annotations"]["dev.husk.code.engine"] = json!("47"));
    for (path, metering, metering_name) in [
        (signed(fixture.build("plain.tar", &["two"])), Metering::Fuel, "fuel"),
        (signed(fixture.build_for("foreign.tar", &["two"], &[Target::Pulley64])), Metering::Fuel, "fuel"),
        (fixture.build_for("unsigned.tar", &["two"], &[here]), Metering::Fuel, "fuel"),
        (signed(old.0), Metering::Fuel, "fuel"),
        (signed(fixture.build_for("fuel.tar", &["two"], &[here])), Metering::Epochs, "epochs"),
    ] {
        let message = take(&path, &fixture.data(), &trust, &node(metering)).expect_err("no code").to_string();
        let remedy = format!("`husk bundle build --target {here} --metering {metering_name}`");
        assert!(
            message.contains("image docker.io/library/two:latest has no code") && message.contains(&remedy),
            "{message}"
        );
        assert_eq!(fixture.snapshot(), before, "{message}");
    }
}

/// A catalog that counts the files that are read with it.
#[derive(Default)]
struct CountingCatalog(Cell<usize>);

impl Catalog for CountingCatalog {
    fn kinds(&self) -> Vec<ServedKind> {
        self.0.set(self.0.get() + 1);
        Vec::new()
    }

    fn review(&self, _: &serde_json::Value, _: &husk_api::Gates) -> Review {
        Review::default()
    }
}

#[test]
fn series_of_imports_parses_each_bundle_once() {
    let fixture = Fixture::new();
    let data = fixture.data();
    let node = ForNode::default();
    let catalog = CountingCatalog::default();
    let contents = InstalledContents::default();
    let installer = Installer { catalog: Some(&catalog), installed: Some(&contents), ..Installer::new(&data, &node) };

    // Returns the number of reads and of conflicts.
    let import = |name: &str, pod_name: &str| {
        let images = ImageTable::new([(name.to_owned(), fixture.module(name))]);
        let pods = vec![(file("a.yaml", &pod(pod_name, name)), fixture.path("."))];
        let plan = Plan { name, pods, images: &images, targets: &[], metering: Metering::Fuel, compile: &fake_compile };
        let path = fixture.path(&format!("{name}-{pod_name}.tar"));
        build(plan, &BuildOptions::default(), &path).expect("a bundle");

        let (_, effect) = installer.import(&path, &Trust::default()).expect("imported");
        (catalog.0.take(), effect.conflicts())
    };

    let reads = ["a", "b", "c", "d", "e"].map(|name| import(name, name).0);
    assert!(reads[1] > 0 && reads[4] == reads[1], "{reads:?}");

    assert_eq!(import("a", "new").1, 0);
    assert_eq!(import("f", "a").1, 0, "the new version of a bundle has given up the pod");
    assert_eq!(import("g", "new").1, 1);
}
