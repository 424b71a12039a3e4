//! Tests for importing and removing bundles.

use std::fs;

use husk_engine::{ENGINE_VERSION, Metering, Target};
use husk_images::bundle::{ForNode, Signed, Trust, installed, remove, sign, take};
use serde_json::json;

use crate::support::{BundleDir, Fixture, blob_path, key};

/// Returns the names of the pods in the node's bundle pods file.
fn pods(world: &Fixture) -> Vec<String> {
    let text = fs::read_to_string(world.data().join("bundle-pods/edge.yaml")).unwrap_or_default();
    let pods = text.lines().filter_map(|line| line.strip_prefix("metadata: {name: ")?.strip_suffix('}'));
    pods.map(str::to_owned).collect()
}

fn images(world: &Fixture) -> Vec<String> {
    world.store().list().expect("listed").into_iter().flat_map(|image| image.names).collect()
}

#[test]
fn trust_settings_decide_whether_bundle_is_imported() {
    let (key, trusted) = key();
    let (other, _) = crate::support::key();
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
        let world = Fixture::new();
        let path = world.build_for("edge.tar", &["one"], &[Target::here(), Target::Pulley32]);
        for key in signers {
            sign(&path, key).expect("signed");
        }
        let before = world.snapshot();
        match (world.import(&path, &trust.clone().signed_only(signed_only)), wanted) {
            (Ok(taken), Ok(wanted)) => {
                assert_eq!(taken.signed, wanted);
                assert_eq!(
                    (pods(&world), images(&world)),
                    (vec!["one".into()], vec!["docker.io/library/one:latest".into()])
                );
                let index = fs::read_to_string(world.data().join("images/index.json")).expect("read");
                assert_eq!(index.contains("\"code\""), taken.signed.key().is_some(), "{index}");
                let note = &taken.images[0].notes[0];
                let why = if taken.signed.key().is_some() { "this is " } else { "signed by a trusted key" };
                assert!(note.contains("code for ") && note.contains(why), "{note}");
            }
            (Err(error), Err(wanted)) => {
                assert!(error.to_string().contains(wanted), "{error}");
                assert_eq!(world.snapshot(), before);
            }
            (taken, wanted) => panic!("{:?} is not {wanted:?}", taken.map(|taken| taken.signed)),
        }
    }
}

#[test]
fn bundle_replaces_previous_version() {
    let world = Fixture::new();
    let trust = Trust::default();
    let first = world.build("first.tar", &["one", "two"]);
    let second = world.build("second.tar", &["two", "three"]);
    let taken = world.import(&first, &trust).expect("taken");
    assert_eq!((taken.pods, taken.replaces), (vec!["default/one".to_owned(), "default/two".to_owned()], None));
    assert_eq!(world.import(&first, &trust).expect("taken again").replaces, None);
    let replaced = world.import(&second, &trust).expect("taken");
    assert_eq!((replaced.replaces, pods(&world)), (Some(taken.digest), vec!["three".to_owned(), "two".to_owned()]));
    let known = installed(&world.data()).expect("listed");
    assert_eq!(
        known.iter().map(|bundle| (&*bundle.name, bundle.digest)).collect::<Vec<_>>(),
        [("edge", replaced.digest)]
    );
    assert!(remove("edge", &world.data()).expect("removed"));
    assert!(!remove("edge", &world.data()).expect("looked"));
    assert!(pods(&world).is_empty() && installed(&world.data()).expect("listed").is_empty());
}

#[test]
fn import_is_atomic() {
    let world = Fixture::new();
    let trust = Trust::default();
    world.import(&world.build("first.tar", &["one"]), &trust).expect("taken");
    let before = world.snapshot();
    // The last image is not a valid module, which is detected when it is opened.
    let dir = BundleDir(world.build("second", &["one", "two"]));
    dir.manifest(2, |manifest| {
        let named = dir.blob(b"\0asm but nothing else");
        for field in ["digest", "size"] {
            manifest["layers"][0][field] = named[field].clone();
        }
    });
    let error = world.import(&dir.0, &trust).expect_err("no module").to_string();
    assert!(error.contains("/second: ") && error.contains("truncated"), "{error}");
    assert_eq!(world.snapshot(), before);
    // A pod that this node rejects.
    let dir = BundleDir(world.build("third", &["one", "two"]));
    dir.manifest(0, |manifest| {
        let named = dir.blob(
            b"apiVersion: v1\nkind: Pod\nmetadata: {name: two}\nspec: {containers: [{name: app, image: ./x.wasm}]}\n",
        );
        for field in ["digest", "size"] {
            manifest["layers"][1][field] = named[field].clone();
        }
    });
    let error = world.import(&dir.0, &trust).expect_err("no pod").to_string();
    assert!(error.contains("two.yaml, document 1, line 4: spec.containers[0].image: a path cannot be"), "{error}");
    assert_eq!(world.snapshot(), before);
    // The pods file cannot be written, because a directory is in its place.
    let file = world.data().join("bundle-pods/edge.yaml");
    fs::remove_file(&file).expect("removed");
    fs::create_dir_all(file.join("in the way")).expect("made");
    let before = world.snapshot();
    let error = world.import(&world.build("fourth.tar", &["one", "two"]), &trust).expect_err("in the way").to_string();
    assert!(error.contains("edge.yaml: "), "{error}");
    let mut after = world.snapshot();
    // The rollback rewrote the previous index.
    after.retain(|name, _| name != "images/index.json.old");
    assert!(after.iter().all(|(name, bytes)| before.get(name) == Some(bytes)), "{:?}", after.keys());
}

/// Simulates a power loss between the index commit and the rename of the pods file.
#[test]
fn staged_pods_file_is_recovered_from_the_index() {
    let world = Fixture::new();
    let trust = Trust::default();
    let (file, new) = (world.data().join("bundle-pods/edge.yaml"), world.data().join("bundle-pods/.edge.yaml.new"));
    world.import(&world.build("first.tar", &["one"]), &trust).expect("taken");
    // The index was not yet written, so the staged file is discarded.
    fs::write(&new, "not that").expect("written");
    world.import(&world.build("other", &["one"]), &trust).expect("taken");
    assert!(!new.exists());
    assert_eq!(pods(&world), ["one"]);
    // The index was written, so the staged file is committed.
    world.import(&world.build("second.tar", &["two"]), &trust).expect("taken");
    fs::rename(&file, &new).expect("renamed");
    let bad = world.path("bad.tar");
    fs::write(&bad, "no tar").expect("written");
    take(&bad, &world.data(), &trust, &ForNode::default()).expect_err("no bundle");
    assert!(new.exists(), "a failed import changes nothing");
    world.import(&world.build("third.tar", &["two"]), &trust).expect("taken");
    assert!(file.exists() && !new.exists());
    assert_eq!(pods(&world), ["two"]);
}

#[test]
fn code_for_another_engine_is_ignored() {
    let world = Fixture::new();
    let (key, trust) = key();
    let dir = BundleDir(world.build_for("edge", &["one"], &[Target::here()]));
    dir.manifest(1, |manifest| manifest["layers"][1]["annotations"]["dev.husk.code.engine"] = json!("47"));
    sign(&dir.0, &key).expect("signed");
    let taken = world.import(&dir.0, &trust).expect("taken");
    let here = Target::here();
    let wanted = format!("code for {here} (engine 47, fuel) is ignored: this is {here} with engine {ENGINE_VERSION}");
    assert_eq!(taken.images[0].notes, [wanted]);
    let code = dir.json(&blob_path(&dir.json("index.json")["manifests"][1]))["layers"][1].clone();
    assert!(!world.data().join("images").join(blob_path(&code)).exists());
    // A plain image import accepts no code.
    let imported = world.store().import(&dir.0, None).expect("imported");
    assert_eq!(imported.len(), 1);
    assert!(
        imported[0].notes[0].contains("of a bundle signed by a trusted key accepts code"),
        "{:?}",
        imported[0].notes
    );
}

#[test]
fn bundle_without_usable_code_is_rejected_without_compiler() {
    let (world, (key, trust), here) = (Fixture::new(), key(), Target::here());
    let node = |metering| ForNode { metering, has_compiler: false, ..ForNode::default() };
    let signed = |path: std::path::PathBuf| sign(&path, &key).map(|_| path).expect("signed");
    let good = signed(world.build_for("good.tar", &["one"], &[here]));
    take(&good, &world.data(), &trust, &node(Metering::Fuel)).expect("taken");
    let before = world.snapshot();
    // Only the last image has code for a different engine version.
    let old = BundleDir(world.build_for("old", &["one", "two"], &[here]));
    old.manifest(2, |manifest| manifest["layers"][1]["annotations"]["dev.husk.code.engine"] = json!("47"));
    for (path, metering, metering_name) in [
        (signed(world.build("plain.tar", &["two"])), Metering::Fuel, "fuel"),
        (signed(world.build_for("foreign.tar", &["two"], &[Target::Pulley64])), Metering::Fuel, "fuel"),
        (world.build_for("unsigned.tar", &["two"], &[here]), Metering::Fuel, "fuel"),
        (signed(old.0), Metering::Fuel, "fuel"),
        (signed(world.build_for("fuel.tar", &["two"], &[here])), Metering::Epochs, "epochs"),
    ] {
        let message = take(&path, &world.data(), &trust, &node(metering)).expect_err("no code").to_string();
        let remedy = format!("`husk bundle build --target {here} --metering {metering_name}`");
        assert!(
            message.contains("image docker.io/library/two:latest has no code") && message.contains(&remedy),
            "{message}"
        );
        assert_eq!(world.snapshot(), before, "{message}");
    }
}
