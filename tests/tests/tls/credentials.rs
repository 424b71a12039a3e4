//! Valid, changed, missing and wrong certificates.

use std::fs;

use husk_test_support::namespace::is_isolated;
use husk_test_support::peers::reflect;
use husk_test_support::pki::{Pki, secret};
use husk_test_support::site::Site;
use husk_test_support::tls::{
    DECLARATION, HELLO, IDLE, SERVER, echo, mosquitto, serve, set_address, start, start_client, tls_pod,
};
use serde_json::{Value, json};

/// Sends an MQTT `CONNECT`, and prints the length of the response. A `CONNACK` has 4 bytes.
const CONNECT: &str = r"echo got $(printf '\020\015\000\004MQTT\004\002\000\000\000\001a' | nc broker 8883 | wc -c)";

#[test]
fn changed_secret_applies_to_the_next_connection() {
    let Some((mut site, old)) = start() else { return };
    let Some(broker) = mosquitto(&mut site, &old) else { return };
    start_client(&mut site, DECLARATION);
    site.until_output("client", CONNECT, "got 4");

    drop(broker);
    let new = Pki::new(&site.path("new"));
    let _broker = mosquitto(&mut site, &new);
    site.until_output("client", CONNECT, "got 0");
    site.event("client", "TLSFailed", "the server's certificate is not accepted");

    site.apply(&secret("tls", &new.files()));
    site.until_output("client", CONNECT, "got 4");

    site.kill();
    site.start();
    site.until_output("client", CONNECT, "got 4");
}

#[test]
fn late_rejection_is_reported() {
    let Some((mut site, pki)) = start() else { return };
    let Some(_broker) = mosquitto(&mut site, &pki) else { return };
    let mut foreign = Pki::new(&site.path("foreign")).files();
    foreign["ca.crt"] = pki.files()["ca.crt"].take();
    site.apply(&secret("foreign", &foreign));
    site.apply(&secret("anonymous", &json!({"ca.crt": foreign["ca.crt"]})));

    for (name, secret, script, alert) in [
        ("reads", "foreign", CONNECT, ""),
        ("closes", "anonymous", "nc -z broker 8883", "CertificateRequired"),
        ("http", "anonymous", "curl -sS http://broker:8883/", "CertificateRequired"),
    ] {
        site.run(name, &tls_pod(name, DECLARATION, &format!("secret: {{secretName: {secret}}}"), IDLE));
        let _ = site.sh(name, script);
        site.event(name, "TLSFailed", &format!("the server rejected the client with the alert {alert}"));
    }
}

#[test]
fn unusable_file_is_named() {
    let Some((mut site, pki)) = start() else { return };
    serve(&pki, SERVER, echo);
    let other = Pki::new(&site.path("other")).files();

    for (name, file, content, problem) in [
        ("a", "ca.crt", Value::Null, "is missing"),
        ("b", "ca.crt", json!("junk"), "is not a PEM certificate"),
        ("c", "tls.key", Value::Null, "is missing"),
        ("d", "tls.key", json!("junk"), "has no usable key"),
        ("e", "tls.key", other["tls.key"].clone(), "does not match"),
    ] {
        let mut files = pki.files();
        files[file] = content;
        files.as_object_mut().expect("a map").retain(|_, text| !text.is_null());
        site.apply(&secret(name, &files));

        site.run(name, &tls_pod(name, DECLARATION, &format!("secret: {{secretName: {name}}}"), IDLE));
        assert!(site.sh(name, "nc -z broker 8883").is_err());
        site.event(name, "TLSFailed", &format!("{file} in volume tls {problem}"));
    }
}

#[test]
fn missing_secret_blocks_until_it_exists() {
    let Some((mut site, pki)) = start() else { return };
    serve(&pki, SERVER, echo);

    site.apply(&tls_pod("required", DECLARATION, "secret: {secretName: late}", IDLE));
    site.event("required", "FailedMount", "not found");
    site.run("optional", &tls_pod("optional", DECLARATION, "secret: {secretName: late, optional: true}", IDLE));
    assert!(site.sh("optional", "nc -z broker 8883").is_err());

    site.apply(&secret("late", &pki.files()));
    site.until_output("required", HELLO, "hello");
    site.until_output("optional", HELLO, "hello");
}

#[test]
fn host_path_accepts_files_from_windows() {
    let Some((mut site, pki)) = start() else { return };
    serve(&pki, SERVER, echo);
    for (name, text) in pki.files().as_object().expect("a map") {
        let text = format!("\u{feff}{}", text.as_str().expect("text").replace('\n', " \r\n  "));
        fs::write(site.path("pki").join(name), text).expect("written");
    }

    let source = format!("hostPath: {{path: {}}}", site.path("pki").display());
    site.run("client", &tls_pod("client", DECLARATION, &source, IDLE));
    assert_eq!(site.sh("client", HELLO).as_deref(), Ok("hello"));
}

#[test]
fn roots_of_the_node_are_trusted_only_on_request() {
    let Some(directory) = tempfile::tempdir().ok().filter(|_| is_isolated()) else { return };
    let pki = Pki::new(directory.path());
    let mut site =
        Site::start_isolated(&format!("network: {{caFiles: [{}/server/ca.pem]}}", directory.path().display()));
    set_address(&site, "broker", "192.0.2.7");
    serve(&pki, "192.0.2.7:1", reflect);
    pki.server.serve("192.0.2.7:2");
    pki.server.serve("192.0.2.7:3");

    let mut files = pki.files();
    files["ca.crt"] = Pki::new(&site.path("other")).files()["ca.crt"].take();
    site.apply(&secret("tls", &files));
    start_client(
        &mut site,
        "[{host: broker, port: 1, ca: node, volume: tls}, {host: broker, port: 2, ca: node}, \
          {host: broker, port: 3, volume: tls}]",
    );
    assert_eq!(
        [1, 2, 3].map(|port| site.sh("client", &format!("curl -sS http://broker:{port}/")).is_ok()),
        [true, true, false]
    );
}
