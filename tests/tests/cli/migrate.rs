//! `husk bundle migrate`, and the cache of `husk bundle build`, with the real binary.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;

use flate2::read::GzDecoder;
use husk_images::Digest;
use husk_test_support::husk::{command, root};
use serde_json::Value;
use tempfile::TempDir;

use crate::cli::agent::CommandOutput;

const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: app}, spec: {containers: [{name: app, image: app}]}}";

/// A directory with a key, a manifest and a module.
struct Desk(TempDir);

impl Desk {
    fn new() -> Self {
        let desk = Self(tempfile::tempdir().expect("a directory"));
        desk.husk("bundle keygen own").ok();
        fs::write(desk.path("pod.yaml"), POD).expect("written");
        desk.write_module("");
        desk
    }

    fn write_module(&self, body: &str) {
        let text = format!(r#"(module (memory (export "memory") 0) (func (export "_start") {body}))"#);
        fs::write(self.path("app.wasm"), wat::parse_str(text).expect("a module")).expect("written");
    }

    fn unpack(&self, fixture: &str) {
        let archive = File::open(root().join("tests/fixtures").join(fixture)).expect("the fixture exists");
        tar::Archive::new(GzDecoder::new(archive)).unpack(self.0.path()).expect("the fixture unpacks");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).expect(name)
    }

    fn command(&self, args: &str) -> Command {
        let mut husk = command();
        husk.current_dir(self.0.path()).env("HUSK_CACHE", self.path("cache")).args(args.split(' '));
        husk
    }

    fn husk(&self, args: &str) -> CommandOutput {
        CommandOutput::new(self.command(args).output().expect("husk starts"))
    }

    /// Asserts that a command fails without clang, and does not write its output `none.tar`.
    fn assert_needs_clang(&self, args: &str) {
        let mut husk = self.command(&format!("{args} -o none.tar"));
        let output = CommandOutput::new(husk.env("PATH", self.0.path()).output().expect("husk starts"));

        assert!(output.code == 2 && output.err.matches("`clang` is missing: install").count() == 1, "{output:?}");
        assert!(!self.path("none.tar").exists());
    }

    /// Labels the code in a bundle's directory as that of an earlier engine.
    fn backdate(&self, bundle: &str) {
        let blob = |digest: &Value| format!("{bundle}/blobs/{}", digest.as_str().expect("a digest").replace(':', "/"));
        let mut index: Value = serde_json::from_slice(&self.read(&format!("{bundle}/index.json"))).expect("JSON");

        for entry in index["manifests"].as_array_mut().expect("a list") {
            let manifest = String::from_utf8(self.read(&blob(&entry["digest"]))).expect("text");
            let manifest = manifest.replace(husk_engine::ENGINE_VERSION, "48.0.1");
            fs::remove_file(self.path(&blob(&entry["digest"]))).expect("removed");

            entry["digest"] = Digest::of(manifest.as_bytes()).to_string().into();
            entry["size"] = manifest.len().into();
            fs::write(self.path(&blob(&entry["digest"])), manifest).expect("written");
        }
        fs::write(self.path(&format!("{bundle}/index.json")), index.to_string()).expect("written");
    }

    /// Returns the distinct pieces of compiled code in a bundle's directory.
    fn code_blobs(&self, bundle: &str) -> BTreeSet<Vec<u8>> {
        let files = fs::read_dir(self.path(bundle).join("blobs/sha256")).expect("a directory").flatten();
        files.map(|file| fs::read(file.path()).expect("a blob")).filter(|blob| blob.starts_with(b"\x7fELF")).collect()
    }

    fn assert_fails(&self, args: &str, message: &str) {
        let output = self.husk(args);
        assert!(output.code == 2 && output.err.contains(message), "{args}: {output:?}");
    }

    /// Returns the target, metering and engine of each code layer of a bundle's first image.
    fn code(&self, bundle: &str) -> BTreeSet<String> {
        let summary: Value = self.husk(&format!("bundle inspect -o json {bundle}")).ok().parse().expect("JSON");
        let layers = summary[0]["images"][0]["code"].as_array().expect("code").iter();
        layers
            .map(|code| ["target", "metering", "engine"].map(|key| code[key].as_str().expect(key)).join(" "))
            .collect()
    }

    fn cached_files(&self) -> BTreeSet<(PathBuf, u64)> {
        let kinds = fs::read_dir(self.path("cache/targets")).expect("a cache").flatten();
        let files = kinds.flat_map(|kind| fs::read_dir(kind.path()).expect("a directory").flatten());
        files.map(|file| (file.path(), file.metadata().expect("a file").ino())).collect()
    }
}

#[test]
fn linux_bundle_gets_code_for_both_engines() {
    let desk = Desk::new();
    desk.unpack("v2/husk-fuel.tar.gz");
    let released = desk.read("spin.tar");
    let old_code = desk.code("spin.tar");

    desk.assert_fails("bundle migrate spin.tar", "--key");
    desk.assert_fails("bundle migrate --key own.pem spin.tar", "spin.tar: not signed by this key");
    assert!(desk.read("spin.tar") == released);

    desk.husk("bundle sign --key own.pem spin.tar").ok();
    assert!(desk.husk("bundle migrate --key own.pem spin.tar").ok().contains("added 3 layers"));
    desk.husk("bundle verify --key own.pub.pem spin.tar").ok();
    let new_code = old_code.iter().map(|code| code.replace(" 48", &format!(" {}", husk_engine::ENGINE_VERSION)));
    assert_eq!(desk.code("spin.tar"), new_code.chain(old_code.clone()).collect());

    let migrated = desk.read("spin.tar");
    assert!(desk.husk("bundle migrate --key own.pem spin.tar").ok().contains("no code is missing"));
    assert!(desk.read("spin.tar") == migrated);
}

#[test]
fn microcontroller_bundle_is_compiled_from_its_own_modules() {
    let desk = Desk::new();
    desk.husk("bundle build pod.yaml --image app=app.wasm --target mcu:netduinoplus2 -o pods.husk").ok();
    fs::remove_file(desk.path("app.wasm")).expect("removed");
    desk.assert_fails("bundle migrate --key own.pem pods.husk", "not signed");

    desk.husk("bundle sign --key own.pem pods.husk").ok();
    desk.husk("bundle migrate --key own.pem pods.husk -o again.husk").ok();
    assert!(desk.read("again.husk") == desk.read("pods.husk"), "the same compiler gives the same bytes");

    // The signature covers the modules, although they are not flashed.
    let mut forged = desk.read("pods.husk");
    *forged.last_mut().expect("a byte") ^= 1;
    fs::write(desk.path("forged.husk"), forged).expect("written");
    desk.assert_fails("bundle migrate --key own.pem forged.husk", "does not match its digest");
    desk.assert_fails("bundle migrate forged.husk -o out.husk", "does not match its digest");
}

#[test]
fn microcontroller_bundle_is_private_and_gets_one_signing_time() {
    let desk = Desk::new();
    desk.husk("bundle build pod.yaml --image app=app.wasm --target mcu:netduinoplus2 -o pods.husk").ok();

    let [first, second] = [(); 2].map(|()| {
        desk.husk("bundle sign --key own.pem pods.husk").ok();
        desk.husk("bundle verify --key own.pub.pem pods.husk").ok();
        desk.read("pods.husk")
    });
    assert!(first != second && first.len() == second.len());
    assert_eq!(String::from_utf8_lossy(&second).matches("dev.husk.bundle.signed-at").count(), 1);
    assert_eq!(desk.path("pods.husk").metadata().expect("a file").mode() & 0o777, 0o600);
}

/// Returns a directory with two images that can be translated, `app` and `other`.
fn desk_with_clang() -> Option<Desk> {
    let is_installed = |program| Command::new(program).arg("--version").output().is_ok();
    if !husk_prerequisites::CLANG.check(is_installed("clang") && is_installed("ld.lld")) {
        return None;
    }

    let desk = Desk::new();
    fs::write(desk.path("other.yaml"), POD.replace("app", "other")).expect("written");
    desk.write_module("unreachable");
    fs::rename(desk.path("app.wasm"), desk.path("other.wasm")).expect("renamed");
    desk.write_module("(loop (br 0))");
    Some(desk)
}

const BUILD_NATIVE: &str = "bundle build other.yaml pod.yaml -i app=app.wasm -i other=other.wasm --native=app --target";

#[test]
fn linux_bundle_keeps_its_translations() {
    let Some(desk) = desk_with_clang() else { return };
    desk.assert_needs_clang(&format!("{BUILD_NATIVE} armv7"));
    desk.husk(&format!("{BUILD_NATIVE} armv7,aarch64 -o old")).ok();
    desk.backdate("old");

    desk.assert_needs_clang("bundle migrate old");
    assert!(desk.husk("bundle migrate old -o new").ok().contains("added 8 layers"));
    assert_eq!(desk.code_blobs("old").len(), 8);
    assert!(desk.code_blobs("new") == desk.code_blobs("old"), "the same compilers give the same bytes");
}

#[test]
fn microcontroller_bundle_keeps_its_translations() {
    let Some(desk) = desk_with_clang() else { return };
    for board in ["netduinoplus2", "virt-riscv32"] {
        desk.husk(&format!("{BUILD_NATIVE} mcu:{board} -o old.husk")).ok();

        desk.assert_needs_clang("bundle migrate old.husk");
        desk.husk("bundle migrate old.husk -o new.husk").ok();
        assert!(desk.read("new.husk") == desk.read("old.husk"), "{board}");
    }
}

#[test]
fn released_microcontroller_bundle_has_no_modules() {
    let desk = Desk::new();
    desk.unpack("v1/mcu.tar.gz");
    desk.assert_fails("bundle migrate netduinoplus2/greenhouse.husk -o new.husk", "it still runs on all firmware");
}

#[test]
fn microcontroller_bundle_with_modules_of_format_1_migrates() {
    let desk = Desk::new();
    desk.unpack("v3/mcu-wasm.tar.gz");
    desk.husk("bundle verify --key release.pub.pem pods.husk").ok();
    desk.husk("bundle migrate pods.husk -o new.husk").ok();
    assert!(desk.husk("bundle inspect new.husk").ok().contains("pod app"));
}

#[test]
fn unchanged_module_is_compiled_once() {
    const BUILD: &str = "bundle build pod.yaml --image app=app.wasm --target aarch64,riscv64 --name edge -o";
    let desk = Desk::new();
    desk.husk(&format!("{BUILD} first.tar")).ok();
    let cached = desk.cached_files();
    assert_eq!(cached.len(), 4, "two targets and two fuel counters: {cached:?}");

    desk.husk(&format!("{BUILD} second.tar")).ok();
    assert_eq!(desk.cached_files(), cached);
    assert!(desk.read("second.tar") == desk.read("first.tar"));

    for (file, _) in &cached {
        fs::write(file, "damaged").expect("written");
    }
    desk.husk(&format!("{BUILD} repaired.tar")).ok();
    assert!(desk.read("repaired.tar") == desk.read("first.tar"));

    desk.write_module("unreachable");
    desk.husk(&format!("{BUILD} changed.tar")).ok();
    assert_eq!(desk.cached_files().len(), 8);
}
