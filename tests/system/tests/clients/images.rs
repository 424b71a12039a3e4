//! Images that ORAS, Buildah and Skopeo make, pulled from a real registry over a bad link or imported from archives.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;

use flate2::Compression;
use flate2::write::GzEncoder;
use husk_prerequisites::{BUILDAH, ORAS, Prerequisite, SKOPEO, find_program};
use husk_test_support::namespace::is_isolated;
use husk_test_support::registry::Registry;
use husk_test_support::world::{World, sleeper};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::clients::bad_link::BadLink;
use crate::clients::cluster::{client, stdout};

/// An image with two layers.
const CONTAINERFILE: &str = "FROM scratch\nCOPY data /etc/data\nCOPY app.wasm /bin/\nENTRYPOINT [\"/bin/app.wasm\"]\n";

/// A registry, and an agent that reaches it over a bad link.
struct Fixture {
    registry: Registry,
    link: BadLink,
    world: World,
}

impl Fixture {
    /// Returns `None` if a prerequisite is missing, and in the process that is not isolated.
    fn start(tools: &[Prerequisite]) -> Option<Self> {
        if !tools.iter().all(|tool| tool.check(find_program(tool.name).is_some())) || !is_isolated() {
            return None;
        }
        let registry = Registry::start()?;
        let link = BadLink::to(&registry.host);
        let world = World::configured(&format!("husk: {{registries: [{{host: '{}', insecure: true}}]}}", link.host));
        fs::create_dir_all(world.path("home/site")).expect("a directory");
        Some(Self { registry, link, world })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.world.path("home").join(name)
    }

    /// Writes a module and a data file that are unique to the marker, so that no tool can reuse an earlier layer.
    fn write_sources(&self, marker: &str) {
        let hashes = (0..8_000).map(|n| format!("{:x}\n", Sha256::digest(format!("{marker}{n}"))));
        fs::write(self.path("data"), hashes.collect::<String>()).expect("written");
        fs::write(self.path("app.wasm"), wat::parse_str(sleeper(marker)).expect("a module")).expect("written");
        fs::write(self.path("Containerfile"), CONTAINERFILE).expect("written");
    }

    /// Runs a command line in which `REGISTRY` stands for the registry's address.
    fn run(&self, line: &str) -> String {
        let line = line.replace("REGISTRY", &self.registry.host);
        let (program, arguments) = line.split_once(' ').expect("arguments");
        let mut command = client(&self.world, find_program(program).expect("installed"));
        if program == "buildah" {
            command.arg("--root").arg(self.path("storage")).arg("--runroot").arg(self.path("run"));
            command.arg("--storage-driver=vfs");
        }
        stdout(command.args(arguments.split(' ')))
    }

    /// Builds a new image named `localhost/NAME`.
    fn build(&self, name: &str, options: &str) {
        self.write_sources(name);
        self.run(&format!(
            "buildah build --isolation=chroot --layers --platform=wasi/wasm {options} localhost/{name} ."
        ));
    }

    /// Runs an image as a pod, and checks that it has the data file at the given path.
    fn check(&mut self, pod: &str, image: &str, data: &str) {
        let container = json!({"name": "app", "image": image, "imagePullPolicy": "IfNotPresent"});
        self.world.create(pod, &json!({"containers": [container]}));
        let status = self.world.wait_until_running(pod)["status"]["containerStatuses"][0].take();
        let (_, hex) = status["imageID"].as_str().and_then(|id| id.rsplit_once(':')).expect("a digest");
        let unpacked = fs::read(self.world.data.join("images/roots").join(hex).join(data)).expect("unpacked");
        assert!(unpacked == fs::read(self.path("data")).expect("read"), "{pod}");
    }

    /// Runs the image `NAME:1` from the registry, whose download must have been cut more often than a pull retries.
    fn check_pulled(&mut self, name: &str, data: &str) {
        let cuts = self.link.cuts();
        self.check(name, &format!("{}/{name}:1", self.link.host), data);
        assert!(self.link.cuts() > cuts + 4, "{name}");
        assert!(!self.world.log().contains("pull failed"), "{}", self.world.log());
    }

    fn manifest(&self, name: &str) -> String {
        self.run(&format!("skopeo inspect --raw --tls-verify=false docker://REGISTRY/{name}:1"))
    }

    fn import(&self, file: &str) -> String {
        let mut import = self.world.husk(&["image", "import"]);
        stdout(import.arg(self.path(file)).arg("--data-dir").arg(&self.world.data))
    }
}

#[test]
fn oras_artifacts_run() {
    let Some(mut fixture) = Fixture::start(&[ORAS]) else { return };
    for (name, arguments, data) in [
        ("plain", "app.wasm data", "data"),
        ("old", "--image-spec v1.0 app.wasm data", "data"),
        ("typed", "--artifact-type application/vnd.example app.wasm:application/wasm data:text/plain", "data"),
        ("runwasi", "app.wasm:application/vnd.bytecodealliance.wasm.component.layer.v0+wasm data", "data"),
        ("no-config", "--config /dev/null:application/vnd.example.config app.wasm data", "data"),
        ("directory", "app.wasm site", "site/data"),
    ] {
        fixture.write_sources(name);
        fs::copy(fixture.path("data"), fixture.path("site/data")).expect("copied");
        fixture.run(&format!("oras push --plain-http REGISTRY/{name}:1 {arguments}"));
        fixture.check_pulled(name, data);
    }
    let name = format!("{}/no-config:1", fixture.link.host);
    let inspected = stdout(fixture.world.husk(&["image", "inspect", &name, "--data-dir"]).arg(&fixture.world.data));
    assert_eq!(serde_json::from_str::<Value>(&inspected).expect("JSON")[0]["names"][0], name);
}

#[test]
fn buildah_and_skopeo_images_run() {
    let Some(mut fixture) = Fixture::start(&[BUILDAH, SKOPEO]) else { return };
    let buildah = "buildah push --tls-verify=false";
    let skopeo = "skopeo copy --dest-tls-verify=false";
    for (name, push, expected) in [
        ("gzip", format!("{buildah} localhost/gzip"), "tar+gzip"),
        ("docker", format!("{buildah} --format=v2s2 localhost/docker"), "diff.tar.gzip"),
        ("zstd", format!("{buildah} --compression-format=zstd localhost/zstd"), "tar+zstd"),
        ("best", format!("{skopeo} --dest-compress-format=zstd --dest-compress-level=20 oci:layout:best"), "tar+zstd"),
        ("chunked", format!("{skopeo} --dest-compress-format=zstd:chunked oci:layout:chunked"), "zstd-chunked"),
    ] {
        fixture.build(name, "--tag");
        fixture.run(&format!("buildah push localhost/{name} oci:layout:{name}"));
        fixture.run(&format!("{push} docker://REGISTRY/{name}:1"));
        assert!(fixture.manifest(name).contains(expected), "{}", fixture.manifest(name));
        fixture.check_pulled(name, "etc/data");
    }
}

#[test]
fn index_is_checked_by_head_and_found_offline() {
    let Some(mut fixture) = Fixture::start(&[BUILDAH, SKOPEO]) else { return };
    fixture.build("list", "--manifest");
    fixture.run("buildah manifest push --all --tls-verify=false localhost/list docker://REGISTRY/list:1");
    let index = format!("{}/list@sha256:{:x}", fixture.link.host, Sha256::digest(fixture.manifest("list")));
    fixture.check_pulled("list", "etc/data");

    let gets = fixture.registry.requests("GET /v2/list/manifests/");
    let always = json!({"name": "app", "image": format!("{}/list:1", fixture.link.host), "imagePullPolicy": "Always"});
    let heads = fixture.registry.requests("HEAD /v2/list/manifests/1");
    fixture.world.create("again", &json!({"containers": [always]}));
    fixture.world.wait_until_running("again");
    assert_eq!(fixture.registry.requests("HEAD /v2/list/manifests/1"), heads + 1);
    assert_eq!(fixture.registry.requests("GET /v2/list/manifests/"), gets);

    fixture.registry.stop();
    fixture.check("offline", &index, "etc/data");
}

#[test]
fn saved_archives_run() {
    let Some(mut fixture) = Fixture::start(&[BUILDAH]) else { return };
    for (name, transport, is_gzipped) in
        [("docker", "docker-archive", false), ("docker-gz", "docker-archive", true), ("oci-gz", "oci-archive", true)]
    {
        let image = format!("example.test/{name}:1");
        fixture.build(name, "--tag");
        fixture.run(&format!("buildah push localhost/{name} {transport}:{name}:{image}"));
        if is_gzipped {
            let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
            gzip.write_all(&fs::read(fixture.path(name)).expect("read")).expect("compressed");
            fs::write(fixture.path(name), gzip.finish().expect("compressed")).expect("written");
        }
        assert!(fixture.import(name).starts_with(&format!("imported {image} ")));
        fixture.check(name, &image, "etc/data");
    }
}
