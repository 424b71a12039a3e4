//! Tokens for remote access: roles, expiry, revocation, and the log of writes.

use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Output;
use std::sync::Arc;
use std::time::Duration;

use husk_prerequisites::built::clock_library;
use husk_test_support::client::{Response, send_request_over};
use husk_test_support::fixtures;
use husk_test_support::namespace::is_isolated;
use husk_test_support::world::{PODS, World};
use husk_util::tls::crypto_provider;
use serde_json::{Value, json};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

const ADMINISTRATOR: &str = "--role=cluster-admin";
const SECURE: &str = "127.0.0.1:6443";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// Starts an agent that serves TLS, and returns it with the token of the administrator `root`. Returns `None` in the
/// process that is not isolated.
pub(crate) fn start() -> Option<(World, String)> {
    let (mut world, token) = configured()?;
    world.start();
    Some((world, token))
}

/// Like [`start`], but does not start the agent.
fn configured() -> Option<(World, String)> {
    if !is_isolated() {
        return None;
    }
    let mut world = World::without_agent(&[]);
    let token = new_token(&world, &["--user", "root"]);
    let credentials = world.path("credentials");
    world.configure(&format!("husk: {{secureListen: '{SECURE}', credentialsPath: {}}}", credentials.display()));
    world.extra_args.push("--log-format=json".into());
    Some((world, token))
}

fn kubeconfig(world: &World, arguments: &[&str]) -> Output {
    let mut command = world.husk(&["kubeconfig", "--credentials"]);
    command.arg(world.path("credentials")).args(arguments).output().expect("husk starts")
}

fn new_token(world: &World, arguments: &[&str]) -> String {
    let output = kubeconfig(world, &[&["--server", "https://node"][..], arguments].concat());
    let config: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    config["users"][0]["user"]["token"].as_str().expect("a token").to_owned()
}

fn connect(world: &World) -> StreamOwned<ClientConnection, TcpStream> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(world.path("credentials/tls.crt")).expect("PEM")).expect("valid");
    let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    let config = config.with_safe_default_protocol_versions().expect("versions");
    let config = Arc::new(config.with_root_certificates(roots).with_no_client_auth());
    let tcp = TcpStream::connect(SECURE).expect("the agent listens");
    tcp.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    StreamOwned::new(ClientConnection::new(config, "husk".try_into().expect("a name")).expect("a client"), tcp)
}

fn send(world: &World, token: &str, method: &str, path: &str, body: Option<&Value>) -> Response {
    let header = format!("Authorization: Bearer {token}\r\n");
    send_request_over(connect(world), &header, method, path, body).expect("a response")
}

fn code(world: &World, token: &str, path: &str) -> u16 {
    send(world, token, "GET", path, None).code
}

fn object(kind: &str, name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "data": {"key": "aHVudGVyMg=="}})
}

#[test]
fn first_requests_find_the_built_in_objects_on_a_slow_disk() {
    let Some((mut world, _)) = configured() else { return };
    let editor = new_token(&world, &["--role", "edit"]);
    world.environment.extend([("LD_PRELOAD", clock_library()), ("HUSK_TEST_FLUSH_MS", "20".into())]);
    world.start();

    let root_ca = "/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt";
    let account = "/api/v1/namespaces/kube-system/serviceaccounts/default";
    assert_eq!(["/api", PODS, root_ca, account].map(|path| code(&world, &editor, path)), [200; 4]);
}

#[test]
fn role_limits_a_token() {
    let Some((world, _)) = start() else { return };
    let viewer = new_token(&world, &["--role", "view"]);
    assert_eq!(code(&world, &viewer, "/api/v1/pods"), 200);
    assert_eq!([SECRETS, "/husk/tokens"].map(|path| code(&world, &viewer, path)), [403, 403]);
    assert_eq!(send(&world, &viewer, "POST", MAPS, Some(&object("ConfigMap", "a"))).code, 403);
    assert_eq!(send(&world, &viewer, "DELETE", "/husk/tokens/root", None).code, 403);

    let denied = send(&world, &new_token(&world, &["--role", "veiw"]), "GET", PODS, None);
    assert!(denied.code == 403 && denied.body.contains("not found"), "{denied:?}");
}

#[test]
fn token_list_of_version_2_keeps_its_restrictions() {
    let Some((world, _)) = start() else { return };
    fixtures::unpack("../v2/tokens", &world.path(""));
    let tokens: Value = serde_json::from_slice(&fs::read(world.path("tokens.json")).expect("a file")).expect("JSON");
    let tokens = ["unrestricted", "viewer", "expired"].map(|user| tokens[user].as_str().expect("a token"));
    assert_eq!(tokens.map(|token| code(&world, token, SECRETS)), [200, 403, 401]);
}

#[test]
fn only_the_first_token_is_unrestricted_by_default() {
    let world = World::without_agent(&[]);
    new_token(&world, &[]);

    let refused = kubeconfig(&world, &["--server", "https://node", "--user", "visitor"]);
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("--role"), "{refused:?}");

    new_token(&world, &["--role", "view"]);
    new_token(&world, &[ADMINISTRATOR]);
    new_token(&world, &[ADMINISTRATOR, "--user", "deputy", "--duration", "never"]);

    let table = String::from_utf8(kubeconfig(&world, &["--list"]).stdout).expect("text");
    let rows = table.lines().skip(1).map(|row| (row.contains("never"), row.contains("<full access>")));
    assert_eq!(Vec::from_iter(rows), [(true, true), (false, false), (false, true), (true, true)], "{table}");
}

#[test]
fn redirected_kubeconfig_is_private() {
    let world = World::without_agent(&[]);
    let file = fs::File::create(world.path("kubeconfig")).expect("a file");
    file.set_permissions(fs::Permissions::from_mode(0o644)).expect("set");

    let mut command = world.husk(&["kubeconfig", "--server", "https://node", "--credentials"]);
    assert!(command.arg(world.path("credentials")).stdout(file).status().expect("husk starts").success());

    let file = fs::metadata(world.path("kubeconfig")).expect("a file");
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
}

#[test]
fn token_expires() {
    let Some((mut world, _)) = start() else { return };
    let [long, short] = ["1h", "1s"].map(|duration| new_token(&world, &[ADMINISTRATOR, "--duration", duration]));
    let rejected = world
        .until("the token expires", |world| Some(send(world, &short, "GET", PODS, None)).filter(|it| it.code != 200));
    assert!(rejected.code == 401 && rejected.body.contains("expired"), "{rejected:?}");
    assert_eq!(code(&world, &long, PODS), 200);
}

#[test]
fn revocation_needs_no_restart() {
    let Some((world, root)) = start() else { return };
    let [ada, bob, eve] = ["ada", "bob", "eve"].map(|user| new_token(&world, &[ADMINISTRATOR, "--user", user]));
    let codes = || [&ada, &bob, &eve].map(|token| code(&world, token, PODS));
    assert_eq!(codes(), [200, 200, 200]);

    assert!(kubeconfig(&world, &["--revoke", "ada"]).status.success());
    assert_eq!(codes(), [401, 200, 200]);

    let listed = send(&world, &root, "GET", "/husk/tokens", None).ok();
    assert_eq!(listed["items"][1]["user"], "bob");
    let path = format!("/husk/tokens/{}", listed["items"][1]["id"].as_str().expect("an ID"));
    assert_eq!([(); 2].map(|()| send(&world, &root, "DELETE", &path, None).code), [200, 404]);
    assert_eq!(codes(), [401, 401, 200]);

    let night_shift = new_token(&world, &[ADMINISTRATOR, "--user", "ops/night"]);
    assert_eq!(send(&world, &root, "DELETE", "/husk/tokens/ops/night", None).code, 200);
    assert_eq!(code(&world, &night_shift, PODS), 401);

    let table = String::from_utf8(kubeconfig(&world, &["--list"]).stdout).expect("text");
    assert!(table.contains("eve") && !table.contains("bob"), "{table}");
    fs::remove_file(world.path("credentials/tokens")).expect("removed");
    assert_eq!(codes(), [401, 401, 401]);
}

#[test]
fn revocation_ends_a_watch() {
    let Some((mut world, root)) = start() else { return };
    let mut watch = connect(&world);
    write!(watch, "GET {MAPS}?watch=true HTTP/1.1\r\nHost: husk\r\nAuthorization: Bearer {root}\r\n\r\n")
        .expect("sent");
    let mut status = [0; 12];
    watch.read_exact(&mut status).expect("a response");
    assert_eq!(&status, b"HTTP/1.1 200");
    world.send("POST", MAPS, &object("ConfigMap", "busy")).ok();

    assert!(kubeconfig(&world, &["--revoke", "root"]).status.success());
    watch.sock.set_nonblocking(true).expect("set");
    let mut changes = 0_u32;
    world.until("the watch ends", |world| {
        changes += 1;
        world.send("PATCH", &format!("{MAPS}/busy"), &json!({"data": {"key": changes.to_string()}})).ok();
        let read = watch.read_to_end(&mut Vec::new());
        (!read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)).then_some(())
    });
}

#[test]
fn writes_are_logged_with_their_user() {
    let Some((world, root)) = start() else { return };
    let viewer = new_token(&world, &["--user", "ada", "--role", "view"]);
    send(&world, &root, "POST", SECRETS, Some(&object("Secret", "db"))).ok();
    assert_eq!(send(&world, &viewer, "DELETE", &format!("{SECRETS}/db"), None).code, 403);
    assert_eq!(send(&world, &viewer, "GET", &format!("{PODS}/web/exec?command=hunter2"), None).code, 403);
    world.send("DELETE", &format!("{SECRETS}/db"), &json!({})).ok();
    for _ in 0..2 {
        assert_eq!(send(&world, "hunter2", "GET", PODS, None).code, 401);
    }

    let log = world.log();
    let from_client = |text: &str| log.lines().filter(|line| line.contains(text) && line.contains("127.0.0.1")).count();
    assert_eq!(["API write", "refuses a client: token"].map(from_client), [3, 1], "{log}");

    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let writes: Value = lines
        .filter(|line| line["fields"]["message"] == "API write")
        .map(|line| {
            Value::from_iter(["user", "verb", "resource", "name", "code"].map(|name| line["fields"][name].clone()))
        })
        .collect();
    let expected = json!([
        ["root", "create", "secrets", "db", 201],
        ["ada", "delete", "secrets", "db", 403],
        ["ada", "create", "pods/exec", "web", 403],
        ["admin", "delete", "secrets", "db", 200],
    ]);
    assert_eq!(writes, expected);
    assert!(["hunter2", "aHVudGVyMg", root.as_str()].iter().all(|secret| !log.contains(secret)), "{log}");
}

#[test]
fn invalid_restrictions_create_no_token() {
    let world = World::without_agent(&[]);
    let durations = ["--duration=0s", "--duration=soon", "--duration=99999999999h"];
    for flag in durations.into_iter().chain(["--role=view,edit", "--role=", "--user=role=view", "--list"]) {
        let output = kubeconfig(&world, &["--server", "https://node", flag]);
        let name = flag.split('=').next().expect("a name");
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(name), "{output:?}");
    }
    assert!(!world.path("credentials").exists());
}

#[test]
fn damaged_credentials_keep_tokens_and_revocations() {
    let Some((mut world, _)) = start() else { return };
    new_token(&world, &[ADMINISTRATOR, "--user", "ada"]);
    new_token(&world, &[ADMINISTRATOR, "--user", "bob"]);
    world.send("DELETE", "/husk/tokens/ada", &json!({})).ok();
    let listed = world.get("/husk/tokens").expect("a response").ok();
    world.kill();

    for name in ["tls.crt", "tls.key", "tokens"] {
        fs::write(world.path("credentials").join(name), [0; 4096]).expect("written");
    }
    world.start();
    assert_eq!(world.get("/husk/tokens").expect("a response").ok(), listed);
    world.event("edge-7", "StateRepaired", "tls.key");
}

#[test]
fn new_certificate_names_the_server() {
    for (server, host) in [("https://Pump.example:6443/", "pump.example"), ("https://[2001:db8::1]", "2001:db8::1")] {
        let world = World::without_agent(&[]);
        assert!(kubeconfig(&world, &["--server", server]).status.success());

        let der = CertificateDer::from_pem_file(world.path("credentials/tls.crt")).expect("PEM");
        let certificate = tokio_rustls::rustls::server::ParsedCertificate::try_from(&der).expect("a certificate");
        for name in [host, "husk"] {
            let name = name.try_into().expect("a name");
            tokio_rustls::rustls::client::verify_server_name(&certificate, &name).expect("a covered name");
        }
    }
}
