//! The Distribution registry, run as a child process on a loopback port.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use super::image::{Artifact, Image, digest};
use super::web;
use crate::{ports, wait};

/// User name for a registry that requires authentication.
pub const USER: &str = "fisher";
/// Password of [`USER`].
pub const PASSWORD: &str = "swordfish";
/// User and password in `htpasswd` format.
const HTPASSWD: &str = "fisher:$2b$04$RLueLke.2ghVS7JmKvcVUOe9qI6q7A/sK2RVG8gTOc5WW7vpj4RM.\n";
/// User and password as an `Authorization` header value.
pub(super) const BASIC: &str = "Basic ZmlzaGVyOnN3b3JkZmlzaA==";

/// Authentication and TLS settings of a registry.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Whether basic authentication is required.
    pub has_password: bool,
    /// Certificate and key for TLS.
    pub tls: Option<[PathBuf; 2]>,
    /// The CA whose client certificates are required.
    pub client_ca: Option<PathBuf>,
    /// Realm and certificate of the token server, if tokens are required.
    pub token: Option<(String, PathBuf)>,
}

/// A registry process. Pushed images survive its restarts.
pub struct Registry {
    program: PathBuf,
    dir: TempDir,
    process: Option<Child>,
    setting: Settings,
    /// Address, such as `127.0.0.1:40123`.
    pub host: String,
}

impl Registry {
    /// Starts a registry without authentication. Returns `None` if the program is not installed.
    pub fn start() -> Option<Self> {
        Self::start_with(Settings::default())
    }

    /// Starts a registry with these settings, or reports the test as skipped.
    pub fn start_with(setting: Settings) -> Option<Self> {
        let program = husk_prerequisites::registry()?;
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("htpasswd"), HTPASSWD).expect("written");
        let mut registry = Self { program, dir, process: None, setting, host: ports::reserve_address().to_string() };
        registry.launch();
        Some(registry)
    }

    /// Stops the registry.
    pub fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Restarts the registry on the same address with the given settings.
    pub fn restart(&mut self, setting: Settings) {
        self.stop();
        self.setting = setting;
        self.launch();
    }

    fn launch(&mut self) {
        let log = self.dir.path().join("log");
        let config = self.dir.path().join("config.yml");
        fs::write(&config, self.configuration()).expect("written");
        let mut command = Command::new(&self.program);
        let output = File::options().create(true).append(true).open(&log).expect("a log");
        command.arg("serve").arg(&config).env_clear().stdin(Stdio::null());
        command.stdout(output.try_clone().expect("a log")).stderr(output);
        self.process = Some(command.spawn().expect("docker-registry starts"));

        let connection = wait::try_until(|| TcpStream::connect(&self.host).ok());
        assert!(connection.is_some(), "the registry did not start:\n{}", self.log());
    }

    fn configuration(&self) -> String {
        let Self { dir, setting, host, .. } = self;
        let path_of = |name: &str| dir.path().join(name).display().to_string();
        let tls = setting.tls.iter().map(|[certificate, key]| {
            let clients = Vec::from_iter(&setting.client_ca);
            format!("  tls: {}\n", serde_json::json!({"certificate": certificate, "key": key, "clientcas": clients}))
        });
        let password = format!("auth: {{htpasswd: {{realm: test, path: '{}'}}}}\n", path_of("htpasswd"));
        let token = setting.token.iter().map(|(realm, certificate)| {
            let certificate = certificate.display();
            format!(
                "auth: {{token: {{realm: '{realm}', service: test, issuer: test, rootcertbundle: '{certificate}'}}}}\n"
            )
        });
        format!(
            "version: 0.1\nlog: {{accesslog: {{disabled: false}}, level: debug, formatter: text}}\nstorage: {{filesystem: {{rootdirectory: '{}'}}}}\n\
             {}{}http:\n  addr: '{host}'\n{}",
            path_of("storage"),
            if setting.has_password { &*password } else { "" },
            token.collect::<String>(),
            tls.collect::<String>(),
        )
    }

    /// Serves the images of another registry below a prefix, as a caching proxy does.
    pub fn copy_from(&self, other: &Self, prefix: &str) {
        let [from, to] = [other, self].map(|registry| registry.dir.path().join("storage/docker/registry/v2"));
        fs::create_dir_all(to.join("repositories")).expect("created");
        for (source, target) in [("blobs", to.join("blobs")), ("repositories", to.join("repositories").join(prefix))] {
            assert!(
                Command::new("cp").arg("-r").arg(from.join(source)).arg(target).status().expect("cp starts").success()
            );
        }
    }

    /// Returns the registry's directory, whose subdirectory `storage` holds the images.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the registry's log.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Returns the number of requests that start with this text, such as `GET /v2/app/manifests/1`.
    pub fn requests(&self, request: &str) -> usize {
        let parse = |line: &str| {
            let field = |name: &str| Some(line.split_once(name)?.1.split(' ').next()?.trim_matches('"'));
            Some(format!("{} {}", field("http.request.method=")?, field("http.request.uri=")?))
        };
        // This line precedes the response. The access log's line follows it, so a client can finish first.
        let log = self.log();
        let received = log.lines().filter(|line| line.contains("msg=\"authorizing request\""));
        received.filter_map(parse).filter(|line| line.starts_with(request)).count()
    }

    /// Returns the reference of an image in this registry.
    pub fn name(&self, rest: &str) -> String {
        format!("{}/{rest}", self.host)
    }

    /// Pushes an image under a tag.
    pub fn push(&self, repository: &str, tag: &str, image: &Image) {
        image.blobs.iter().for_each(|blob| self.push_blob(repository, blob));
        self.push_document(repository, tag, &image.manifest);
    }

    fn push_blob(&self, repository: &str, blob: &[u8]) {
        let started = self.send("POST", &format!("/v2/{repository}/blobs/uploads/"), "", b"");
        let location = started.header("location").unwrap_or_else(|| panic!("{started:?}")).to_owned();
        let path = location.split_once("://").map_or(&*location, |(_, rest)| &rest[rest.find('/').expect("a path")..]);
        let done = self.send("PUT", &format!("{path}&digest={}", digest(blob)), "application/octet-stream", blob);
        assert_eq!(done.code, 201, "{done:?}");
    }

    /// Pushes a manifest or an index. Everything it references must have been pushed.
    pub fn push_document(&self, repository: &str, tag: &str, document: &Artifact) {
        let path = format!("/v2/{repository}/manifests/{tag}");
        let done = self.send("PUT", &path, document.media_type, &document.text);
        assert_eq!(done.code, 201, "{done:?}\n{}", self.log());
    }

    /// Gives the image index with this digest another tag.
    pub fn tag_index(&self, repository: &str, index: &str, tag: &str) {
        let (path, text) =
            (format!("/v2/{repository}/manifests/{tag}"), fs::read(self.blob_file(index)).expect("pushed"));
        let done = self.send("PUT", &path, "application/vnd.oci.image.index.v1+json", &text);
        assert_eq!(done.code, 201, "{done:?}");
    }

    fn blob_file(&self, blob: &str) -> PathBuf {
        let hex = blob.strip_prefix("sha256:").expect("a digest");
        let blobs = self.dir.path().join("storage/docker/registry/v2/blobs/sha256");
        blobs.join(&hex[..2]).join(hex).join("data")
    }

    /// Corrupts a blob directly in the registry's storage.
    pub fn corrupt(&self, blob: &str) {
        let file = self.blob_file(blob);
        let mut bytes = fs::read(&file).expect("it was pushed");
        let last = bytes.last_mut().expect("it is not empty");
        *last ^= 1;
        fs::write(&file, bytes).expect("written");
    }

    /// Corrupts the compressed blobs and the deltas that `husk bundle push` has added.
    pub fn corrupt_packed_blobs(&self) {
        let list = |dir: PathBuf| fs::read_dir(dir).expect("listed").map(|entry| entry.expect("an entry").path());
        let files = list(self.dir.path().join("storage/docker/registry/v2/blobs/sha256")).flat_map(list);
        let manifests =
            files.filter_map(|dir| serde_json::from_slice::<serde_json::Value>(&fs::read(dir.join("data")).ok()?).ok());

        let packed = manifests.filter(|manifest| manifest["artifactType"] == "application/vnd.husk.packed.v1");
        let layers = packed.flat_map(|manifest| manifest["layers"].as_array().cloned().unwrap_or_default());
        let digests = std::collections::BTreeSet::from_iter(
            layers.filter_map(|layer| layer["digest"].as_str().map(String::from)),
        );
        digests.iter().for_each(|digest| self.corrupt(digest));
    }

    fn send(&self, method: &str, path: &str, media_type: &str, body: &[u8]) -> web::Response {
        let fields = [("Authorization", BASIC), ("Content-Type", media_type)];
        let fields = if self.setting.has_password { &fields[..] } else { &fields[1..] };
        web::request(&self.host, method, path, fields, body).expect("a response")
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.stop();
    }
}
