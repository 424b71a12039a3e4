//! Tests with corrupt and malicious bundles.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::path::Path;

use husk_images::bundle::{Bundle, BundleError, Trust, sign};
use serde_json::{Value, json};
use tar::{EntryType, Header};

use crate::bundles::support::{BundleDir, Fixture, blob_path, key, open_error};

/// A tar member: name, type, declared size and content.
type Member<'a> = (&'a str, EntryType, u64, &'a [u8]);

/// Writes `bad.tar`: the given members followed by a valid bundle.
fn tar_with(fixture: &Fixture, good: &Path, first: &[Member<'_>]) {
    let mut file = File::create(fixture.path("bad.tar")).expect("made");
    for (name, kind, size, content) in first {
        let mut header = Header::new_gnu();
        // Write the name raw, because the library would reject it.
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_size(*size);
        header.set_mode(0o644);
        header.set_entry_type(*kind);
        if kind.is_symlink() || kind.is_hard_link() {
            header.as_old_mut().linkname[..11].copy_from_slice(b"/etc/passwd");
        }
        header.set_cksum();
        file.write_all(header.as_bytes()).expect("written");
        file.write_all(content).expect("written");
        file.write_all(&vec![0; (512 - content.len() % 512) % 512]).expect("written");
    }
    file.write_all(&fs::read(good).expect("read")).expect("written");
}

#[test]
fn unsafe_tar_members_are_rejected() {
    let fixture = Fixture::new();
    let good = fixture.build("edge.tar", &["one"]);
    let cases: &[(&[Member<'_>], &str)] = &[
        (&[("blobs/x", EntryType::Symlink, 0, b"")], "`blobs/x` is a link: bundles allow only files"),
        (&[("blobs/x", EntryType::Link, 0, b"")], "`blobs/x` is a link"),
        (&[("sda", EntryType::Block, 0, b"")], "`sda` is a device"),
        (&[("null", EntryType::Char, 0, b"")], "`null` is a device"),
        (&[("pipe", EntryType::Fifo, 0, b"")], "`pipe` is a pipe"),
        (&[("sparse", EntryType::GNUSparse, 0, b"")], "`sparse` is a sparse file"),
        (&[("././@LongLink", EntryType::GNULongName, 3, b"abc")], "is a name that is too long"),
        (&[("../evil", EntryType::Regular, 4, b"evil")], "the path `../evil` leads out of the bundle"),
        (&[("blobs/../../evil", EntryType::Regular, 4, b"evil")], "leads out of the bundle"),
        (&[("/etc/cron.d/evil", EntryType::Regular, 4, b"evil")], "leads out of the bundle"),
        (&[("..", EntryType::Directory, 0, b"")], "leads out of the bundle"),
        (&[("index.json", EntryType::Regular, 2, b"{}")], "`index.json` occurs twice"),
        // Members that declare a size of a terabyte or more.
        (&[("blobs/bomb", EntryType::Regular, 1 << 40, b"")], "the tar file is truncated within blobs/bomb"),
        (&[("blobs/bomb", EntryType::Regular, u64::MAX >> 1, b"")], "truncated"),
        (&[("pax", EntryType::XHeader, 1 << 40, b"")], "truncated"),
    ];
    for (first, wanted) in cases {
        tar_with(&fixture, &good, first);
        let message = open_error(&fixture.path("bad.tar"));
        assert!(message.contains(wanted) && message.contains("bad.tar"), "{message}\ndoes not contain: {wanted}");
    }
    // Entries that archivers add on their own are harmless.
    let harmless: &[Member<'_>] = &[
        ("./", EntryType::Directory, 0, b""),
        ("blobs/", EntryType::Directory, 0, b""),
        ("pax", EntryType::XHeader, 3, b"abc"),
    ];
    tar_with(&fixture, &good, harmless);
    Bundle::open(&fixture.path("bad.tar")).map(drop).expect("taken");
}

#[test]
fn truncated_tar_is_rejected_at_any_length() {
    let fixture = Fixture::new();
    let (key, trust) = key();
    let path = fixture.build("edge.tar", &["one"]);
    sign(&path, &key).expect("signed");
    let whole = fs::read(&path).expect("read");
    // A tar file ends with 1 KiB of zeros, and is still complete without them.
    let end = whole.iter().rposition(|byte| *byte != 0).expect("something");
    for length in (0..end).step_by(97).chain([end]) {
        fs::write(&path, &whole[..length]).expect("written");
        let opened = Bundle::open_trusted(&path, &trust.clone().signed_only(true));
        let error = opened.map(drop).expect_err("truncated").to_string();
        assert!(error.contains("edge.tar"), "{length}: {error}");
    }
}

#[test]
fn bit_flip_in_signed_bundle_is_rejected() {
    let fixture = Fixture::new();
    let (key, trust) = key();
    let path = fixture.build("edge.tar", &["one"]);
    sign(&path, &key).expect("signed");
    let whole = fs::read(&path).expect("read");
    let mut members = Vec::new();
    for entry in tar::Archive::new(&*whole).entries().expect("a tar") {
        let entry = entry.expect("whole");
        let from = usize::try_from(entry.raw_file_position()).expect("small");
        members.push((from, from + usize::try_from(entry.size()).expect("small")));
    }
    assert!(members.len() > 7);
    for (from, to) in members {
        for at in (from..to).step_by(7) {
            let mut bytes = whole.clone();
            bytes[at] ^= 1;
            fs::write(&path, bytes).expect("written");
            let error = Bundle::open_trusted(&path, &trust).map(drop).expect_err("changed").to_string();
            assert!(error.contains("edge.tar"), "{at}: {error}");
        }
    }
}

#[test]
fn directory_with_symlinks_is_rejected() {
    let fixture = Fixture::new();
    let path = fixture.build("edge", &["one"]);
    let index = BundleDir(path.clone()).json("index.json");
    let blob = path.join(blob_path(&index["manifests"][1]));
    fs::rename(&blob, fixture.path("elsewhere")).expect("moved");
    symlink(fixture.path("elsewhere"), &blob).expect("linked");
    let message = open_error(&path);
    assert!(message.contains("is a symlink; copy the files themselves"), "{message}");
    fs::remove_file(&blob).expect("removed");
    assert!(open_error(&path).contains("is missing; copy"), "{}", open_error(&path));
    fs::create_dir(&blob).expect("made");
    assert!(open_error(&path).contains("not a regular file"), "{}", open_error(&path));
    fs::remove_dir(&blob).expect("removed");
    fs::rename(fixture.path("elsewhere"), &blob).expect("moved");
    fs::rename(path.join("blobs"), fixture.path("blobs")).expect("moved");
    symlink(fixture.path("blobs"), path.join("blobs")).expect("linked");
    assert!(open_error(&path).contains("is a symlink; copy"), "{}", open_error(&path));
}

/// A modification of a bundle directory, and the expected error.
type Change = (fn(&BundleDir), &'static str);

#[test]
fn invalid_bundle_metadata_is_rejected() {
    const CHANGES: &[Change] = &[
        (
            |dir| dir.put("oci-layout", &json!({"imageLayoutVersion": "2.0.0"})),
            "oci-layout: version 2.0.0 is not 1.0.0",
        ),
        (|dir| fs::remove_file(dir.0.join("oci-layout")).expect("removed"), "oci-layout is missing"),
        (|dir| fs::remove_file(dir.0.join("index.json")).expect("removed"), "index.json is missing"),
        (|dir| fs::write(dir.0.join("index.json"), "{").expect("written"), "invalid OCI index"),
        (|dir| fs::write(dir.0.join("index.json"), vec![b' '; 5 << 20]).expect("written"), "index.json is bigger than"),
        (|dir| dir.index(|index| index["annotations"] = json!({})), "not a bundle: import its images with `husk"),
        (
            |dir| dir.index(|index| index["annotations"]["dev.husk.bundle.name"] = json!("../../etc/evil")),
            "invalid bundle name `../../etc/evil`",
        ),
        (
            |dir| {
                dir.index(|index| index["manifests"][1]["mediaType"] = json!("application/vnd.oci.image.index.v1+json"))
            },
            "index entry has media type `application/vnd.oci.image.index.v1+json`",
        ),
        (
            |dir| dir.index(|index| index["manifests"][1]["artifactType"] = json!("application/vnd.evil")),
            "has artifact type `application/vnd.evil`, which this husk version does not support",
        ),
        (|dir| dir.index(|index| index["manifests"][1]["annotations"] = json!({})), "has no name"),
        (
            |dir| {
                dir.index(|index| {
                    index["manifests"][1]["annotations"]["org.opencontainers.image.ref.name"] = json!("A B")
                })
            },
            "couldn't parse image name",
        ),
        (
            |dir| {
                dir.index(|index| {
                    let again = index["manifests"][1].clone();
                    index["manifests"].as_array_mut().expect("a list").push(again);
                })
            },
            "two images are named docker.io/library/one:latest",
        ),
        (
            |dir| {
                dir.index(|index| {
                    let again = index["manifests"][0].clone();
                    index["manifests"].as_array_mut().expect("a list").push(again);
                })
            },
            "more than one pods artifact",
        ),
        (
            |dir| {
                dir.index(|index| {
                    index["manifests"] = Value::Array(vec![index["manifests"][1].clone(); 501]);
                })
            },
            "more than 500 images",
        ),
        (|dir| dir.index(|index| index["manifests"][1]["size"] = json!(3)), "its declared size of 3 bytes"),
        (|dir| dir.index(|index| index["manifests"][1]["size"] = json!(3000)), "is truncated: "),
        (
            |dir| {
                dir.manifest(1, |manifest| {
                    manifest["layers"][0]["mediaType"] = json!("application/evil");
                    manifest["layers"][0]["annotations"] = json!({});
                })
            },
            "a layer has the media type `application/evil`",
        ),
        (
            |dir| dir.manifest(1, |manifest| manifest["layers"][0]["size"] = json!(1_u64 << 40)),
            "is bigger than this node's limit of 268435456 bytes",
        ),
        (
            |dir| dir.manifest(1, |manifest| manifest["layers"][0]["size"] = json!(7)),
            "is longer than its declared size of 7 bytes",
        ),
        (
            |dir| {
                dir.manifest(1, |manifest| {
                    let mut code = dir.blob(b"native");
                    code["mediaType"] = json!("application/vnd.husk.code.v1");
                    manifest["layers"].as_array_mut().expect("a list").push(code);
                })
            },
            "has no annotation `dev.husk.code.module`",
        ),
        (
            |dir| dir.manifest(0, |manifest| manifest["layers"][0]["mediaType"] = json!("text/html")),
            "the media type `text/html` is not application/yaml",
        ),
        (|dir| dir.manifest(0, |manifest| manifest["layers"][0]["annotations"] = json!({})), "has no file name"),
        (
            |dir| {
                dir.manifest(0, |manifest| {
                    manifest["layers"][0]["annotations"]["org.opencontainers.image.title"] = json!("../../evil.yaml");
                })
            },
            "has no file name",
        ),
        (
            |dir| {
                dir.manifest(0, |manifest| {
                    let annotations = manifest["layers"][0]["annotations"].take();
                    manifest["layers"][0] = dir.blob(b"\xff\x00");
                    manifest["layers"][0]["mediaType"] = json!("application/yaml");
                    manifest["layers"][0]["annotations"] = annotations;
                })
            },
            "one.yaml is not text",
        ),
        (|dir| dir.manifest(0, |manifest| manifest["layers"][0]["size"] = json!(4 << 20)), "one.yaml is bigger than"),
        (
            |dir| dir.manifest(0, |manifest| manifest["artifactType"] = json!("x")),
            "artifact type is not application/vnd.husk.pods.v1",
        ),
        (|dir| sign_as(dir, "short.sig", &[0; 64]), "signatures/short.sig: invalid signature file name"),
        (|dir| sign_as(dir, &format!("{}.sig", "a".repeat(64)), b"x"), "signature has 1 bytes"),
    ];
    for (change, wanted) in CHANGES {
        let fixture = Fixture::new();
        let dir = BundleDir(fixture.build("edge", &["one"]));
        change(&dir);
        let message = open_error(&dir.0);
        assert!(message.contains(wanted) && message.contains("edge"), "{message}\ndoes not contain: {wanted}");
    }
}

fn sign_as(dir: &BundleDir, name: &str, bytes: &[u8]) {
    fs::create_dir_all(dir.0.join("signatures")).expect("made");
    fs::write(dir.0.join("signatures").join(name), bytes).expect("written");
}

#[test]
fn signature_is_bound_to_key_and_bundle() {
    let fixture = Fixture::new();
    let (key, trust) = key();
    let path = fixture.build("edge", &["one"]);
    let id = sign(&path, &key).expect("signed");
    assert!(trust.check(&Bundle::open(&path).expect("whole")).is_ok());
    // Copy the signature to another bundle.
    let other = fixture.build("other", &["two"]);
    fs::create_dir_all(other.join("signatures")).expect("made");
    let name = format!("signatures/{}.sig", id.hex());
    fs::copy(path.join(&name), other.join(&name)).expect("copied");
    let error = Bundle::open_trusted(&other, &trust).map(drop).expect_err("wrong signature");
    assert!(matches!(&error, BundleError::WrongSignature { key, .. } if *key == id), "{error}");
    assert!(error.to_string().contains("changed after signing"), "{error}");
    // A node that does not know the key cannot detect this.
    let no_keys = Trust::default();
    assert!(Bundle::open_trusted(&other, &no_keys).is_ok());
    let unknown = Bundle::open_trusted(&other, &no_keys.signed_only(true)).map(drop).expect_err("unknown").to_string();
    assert!(unknown.contains(&format!("signed by key {id}, which is not trusted here")), "{unknown}");
}
