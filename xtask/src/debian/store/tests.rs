//! Runs apt against an archive and a security archive in a temporary directory.

use husk_prerequisites::Prerequisite;
use tempfile::TempDir;

use super::*;

const APT: Prerequisite = Prerequisite { name: "apt and dpkg", remedy: "install the packages apt and dpkg" };

struct Fixture(TempDir);

impl Fixture {
    /// Returns archives with version 1 of `tool`, and version 2 as a security update. Reports a skip without apt.
    #[track_caller]
    fn new() -> Option<Self> {
        APT.check_some(which("apt-get").and(which("dpkg-deb")))?;
        let fixture = Self(tempfile::tempdir().expect("a directory"));
        fixture.publish("stable", "1");
        fixture.publish("stable-security", "2");
        Some(fixture)
    }

    /// Makes a version of `tool` the only package of a suite.
    fn publish(&self, suite: &str, version: &str) {
        let write = |path: &str, text: &str| {
            let path = self.0.path().join(path);
            fs::create_dir_all(path.with_file_name("")).and_then(|()| fs::write(path, text)).expect("written");
        };
        let control =
            format!("Package: tool\nVersion: {version}\nArchitecture: arm64\nMaintainer: none\nDescription: test\n");
        write("tree/DEBIAN/control", &control);
        write("tree/version", version);

        let file = self.0.path().join(format!("tool_{version}.deb"));
        let mut build = Command::new("dpkg-deb");
        output(build.args(["--nocheck", "--build"]).arg(self.0.path().join("tree")).arg(&file)).expect("a package");

        let size = fs::metadata(&file).expect("built").len();
        let hash = sha256(&file).expect("built");
        let record = format!("{control}Filename: tool_{version}.deb\nSize: {size}\nSHA256: {hash}\n");
        write(&format!("dists/{suite}/main/binary-arm64/Packages"), &record);
        write(&format!("dists/{suite}/non-free-firmware/binary-arm64/Packages"), "");
        // apt detects a changed list by its time, which may be the same within a test.
        let _ = fs::remove_dir_all(self.0.path().join("cache/lists"));
    }

    fn store(&self) -> Store {
        let mirror = format!("deb [trusted=yes] copy:{}", self.0.path().display());
        Store::open(self.0.path().join("cache"), Some(Mirrors { main: mirror.clone(), security: mirror }))
            .expect("a cache")
    }

    fn lock(&self) -> Lock {
        self.store().resolve(&[request()]).expect("a lock")
    }

    /// Returns the version that a build gets, as recorded in the package's files.
    fn fetch(&self, lock: &Lock, superseded: Superseded) -> Result<String> {
        let deb = self.store().fetch(&request(), lock, superseded)?.remove(0);
        let version = fs::read_to_string(deb.files()?.join("version"))?;
        assert_eq!(deb.package.version, version);
        Ok(version)
    }
}

fn request() -> Request {
    Request::package("stable", "arm64", "tool")
}

#[test]
fn security_update_is_locked_and_kept() {
    let Some(fixture) = Fixture::new() else { return };
    let lock = Lock::parse(&fixture.lock().to_string()).expect("a valid file");
    fixture.publish("stable", "3");

    assert_eq!(fixture.fetch(&lock, Superseded::Fail).expect("still published"), "2");
    assert_eq!(Vec::from_iter(lock.changes(&fixture.lock())), ["[stable arm64 tool] tool:arm64: 2 -> 3"]);
}

#[test]
fn removed_version_is_replaced_unless_locked() {
    let Some(fixture) = Fixture::new() else { return };
    let lock = fixture.lock();
    fixture.publish("stable-security", "3");

    let error = fixture.fetch(&lock, Superseded::Fail).expect_err("removed").to_string();
    assert!(error.contains("tool 2") && error.contains(REFRESH), "{error}");
    assert_eq!(fixture.fetch(&lock, Superseded::UseNewest).expect("replaced"), "3");
}

#[test]
fn cached_version_needs_no_archive() {
    let Some(fixture) = Fixture::new() else { return };
    let lock = fixture.lock();
    fixture.fetch(&lock, Superseded::Fail).expect("published");

    fs::remove_dir_all(fixture.0.path().join("dists")).expect("removed");
    assert_eq!(fixture.fetch(&lock, Superseded::Fail).expect("cached"), "2");
}

#[test]
fn other_checksum_is_rejected() {
    let Some(fixture) = Fixture::new() else { return };
    let mut lock = fixture.lock();
    lock.0.values_mut().flatten().for_each(|package| package.sha256 = "0".repeat(64));

    let error = fixture.fetch(&lock, Superseded::UseNewest).expect_err("another file").to_string();
    assert!(error.contains("has the SHA-256"), "{error}");
}
