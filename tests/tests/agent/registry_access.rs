//! Pulls through a proxy, with credential helpers, with identity tokens and with client certificates.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use husk_control_plane::{Authority, Proxy};
use husk_test_support::husk::command;
use husk_test_support::registry::{IDENTITY_TOKEN, Image, PASSWORD, Registry, Settings, TokenServer, USER};
use husk_test_support::world::World;
use serde_json::json;

use crate::agent::pulls::{combined_output, insecure, pod_with_image};

/// Runs `husk image pull` with this configuration and this Docker config, and returns its output.
fn pull(world: &World, name: &str, config: &str, logins: &serde_json::Value) -> String {
    fs::write(world.path("pull.yaml"), config).expect("written");
    fs::write(world.path("logins.json"), logins.to_string()).expect("written");
    let mut husk = command();
    husk.args(["image", "pull", name, "--config=pull.yaml", "--creds-file=logins.json", "--data-dir=data"]);
    combined_output(&husk.env("PATH", world.path("")).current_dir(world.path("")).output().expect("husk starts"))
}

#[test]
fn pull_uses_the_configured_proxy_while_it_works() {
    let mut world = World::without_agent(&[]);
    let (Some(registry), Some(proxy)) = (Registry::start(), Proxy::start("127.0.0.1")) else { return };
    ["proxied", "direct"].iter().for_each(|name| registry.push(name, "1", &Image::sleeper(name)));
    world.configure(&insecure(&[&registry.host], &format!("network: {{httpsProxy: '{}', noProxy: ''}}", proxy.url())));
    world.start();

    world.create("proxied", &pod_with_image(&registry.name("proxied:1"), ""));
    world.wait_until_running("proxied");
    assert!(proxy.log().contains("/v2/proxied/blobs/"), "{}", proxy.log());
    assert!(!world.log().contains(Proxy::PASSWORD));

    drop(proxy);
    world.create("direct", &pod_with_image(&registry.name("direct:1"), ""));
    world.wait_until_running("direct");
}

#[test]
fn helper_and_identity_token_log_in() {
    let Some(mut registry) = Registry::start() else { return };
    let (world, tokens) = (World::without_agent(&[]), TokenServer::start());
    registry.push("app", "1", &Image::sleeper("app"));
    registry.restart(tokens.setting(&world.path(".")));
    let pull = |logins| pull(&world, &registry.name("app:1"), &insecure(&[&registry.host], ""), &logins);

    let helper = world.path("docker-credential-vault");
    let login = json!({"Username": USER, "Secret": PASSWORD});
    fs::write(&helper, format!("#!/bin/sh\nread host; [ \"$1 $host\" = 'get {}' ] && echo '{login}'\n", registry.host))
        .expect("written");
    fs::set_permissions(helper, fs::Permissions::from_mode(0o755)).expect("changed");

    for (logins, expected) in [
        (json!({"credsStore": "missing"}), "docker-credential-missing"),
        (json!({"auths": {&registry.host: {"identitytoken": "expired"}}}), "error"),
        (json!({"credHelpers": {&registry.host: "vault"}}), "pulled"),
        (json!({"auths": {&registry.host: {"identitytoken": IDENTITY_TOKEN}}}), "pulled"),
    ] {
        let output = pull(logins.clone());
        assert!(output.contains(expected), "{logins}: {output}");
    }
}

#[test]
fn client_certificate_is_presented() {
    let Some(mut registry) = Registry::start() else { return };
    let (world, authority) = (World::without_agent(&[]), Authority::generate());
    let (server, client) =
        (authority.issue_for(&["127.0.0.1"], "registry", &[], None), authority.issue("node", &[], None));
    let files = [
        ("ca.crt", authority.own().certificate),
        ("server.crt", server.certificate),
        ("server.key", server.key),
        ("client.pem", client.certificate + &client.key),
    ];
    let [ca, certificate, key, own] =
        files.map(|(name, text)| fs::write(world.path(name), text).map(|()| world.path(name)).expect("written"));
    registry.push("app", "1", &Image::sleeper("app"));
    registry.restart(Settings { tls: Some([certificate, key]), client_ca: Some(ca.clone()), ..Settings::default() });

    let mut config = json!({"husk": {"registries": [{"host": registry.host, "caFile": ca}]}});
    assert!(pull(&world, &registry.name("app:1"), &config.to_string(), &json!({})).contains("error"));
    config["husk"]["registryClientCertificates"] = json!({&registry.host: own});
    let output = pull(&world, &registry.name("app:1"), &config.to_string(), &json!({}));
    assert!(output.contains("pulled"), "{output}");
}
