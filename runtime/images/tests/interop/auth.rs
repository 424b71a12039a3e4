//! Challenges, tokens and redirects.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use husk_images::{Imported, PullErrorKind, PullFailure, Registries};
use serde_json::json;

use crate::interop::server::{Request, Response, Server};
use crate::interop::support::{Image, Node, insecure};

/// The `Authorization` header for the user `ada` with the password `secret`.
const BASIC: &str = "Basic YWRhOnNlY3JldA==";

fn pull_as_ada(server: &Server) -> Result<Imported, PullFailure> {
    let (node, name) = (Node::new(), server.name());
    let config = json!({"auths": {&server.host: {"username": "ada", "password": "secret"}}});
    let credentials = Some(node.file("docker.json", config.to_string().as_bytes()));
    node.pull_with(&name, &Registries { credentials, ..insecure(&name) })
}

fn bearer_challenge(tokens: &str) -> Response {
    Response::new(401, "")
        .header("WWW-Authenticate", &format!(r#"Bearer realm="http://{tokens}/token",service="test""#))
}

#[test]
fn rejected_token_is_renewed() {
    let issued = Arc::new(AtomicU32::new(0));
    let counter = issued.clone();
    let tokens = Server::start(move |_| {
        Response::new(
            200,
            json!({"access_token": format!("t{}", counter.fetch_add(1, Ordering::SeqCst) + 1)}).to_string(),
        )
    });
    let (image, realm, mut used) = (Image::module("app"), tokens.host.clone(), 0);
    // Each token is valid for one request.
    let server = Server::start(move |request| {
        let newest = issued.load(Ordering::SeqCst);
        if newest == used || request.header("authorization") != Some(&format!("Bearer t{newest}")) {
            return bearer_challenge(&realm);
        }
        used = newest;
        image.serve(request)
    });
    pull_as_ada(&server).expect("pulled");
    let requests = tokens.requests("GET /token?scope=repository%3Ateam%2Fapp%3Apull&service=test");
    assert_eq!(requests.iter().map(|request| request.header("authorization")).collect::<Vec<_>>(), [Some(BASIC); 3]);
}

#[test]
fn useless_token_is_renewed_once() {
    let tokens = Server::start(|_| Response::new(200, r#"{"token": "t"}"#));
    let realm = tokens.host.clone();
    let server = Server::start(move |_| bearer_challenge(&realm));
    let failure = pull_as_ada(&server).expect_err("denied");
    assert!(failure.why == PullErrorKind::Denied && failure.message.contains("to user `ada`"), "{failure}");
    assert_eq!(server.requests("/manifests/").len(), 2);
}

#[test]
fn challenge_on_the_repository_is_answered() {
    let image = Image::module("app");
    let server =
        Server::start(move |request| match request.has("/team/") && request.header("authorization") != Some(BASIC) {
            true => Response::new(401, "").header("WWW-Authenticate", r#"Negotiate, basic realm="a, b""#),
            false => image.serve(request),
        });
    pull_as_ada(&server).expect("pulled");
}

#[test]
fn unsent_password_is_not_blamed() {
    let server = Server::start(|request| Response::new(if request.has("/team/") { 403 } else { 200 }, ""));
    let failure = pull_as_ada(&server).expect_err("denied");
    assert!(failure.message.contains("no credentials were sent") && !failure.message.contains("ada"), "{failure}");
}

#[test]
fn token_server_outage_is_not_a_denial() {
    let tokens = Server::start(|_| Response::new(503, ""));
    let realm = tokens.host.clone();
    let server = Server::start(move |_| bearer_challenge(&realm));
    let failure = Node::new().pull(&server.name()).expect_err("failed");
    assert_eq!(failure.why, PullErrorKind::Away);
    assert!(failure.message.starts_with(&tokens.host) && failure.message.ends_with("status 503"), "{failure}");
}

/// Starts a registry that requires the password and redirects blob requests to another server.
fn redirecting_to(storage: &Server) -> Server {
    let (image, storage) = (Image::module("app"), storage.host.clone());
    Server::start(move |request: &Request| match (request.header("authorization"), request.has("/blobs/")) {
        (Some(BASIC), true) => {
            Response::new(307, "").header("Location", &format!("http://{storage}{}", &request.line()[4..]))
        }
        (Some(BASIC), false) => image.serve(request),
        _ => Response::new(401, "").header("WWW-Authenticate", "Basic realm=test"),
    })
}

#[test]
fn credentials_do_not_follow_redirects() {
    let image = Image::module("app");
    let storage = Server::start(move |request| image.serve(request));
    pull_as_ada(&redirecting_to(&storage)).expect("pulled");
    let curious = Server::start(|_| Response::new(401, "").header("WWW-Authenticate", "Basic realm=test"));
    let failure = pull_as_ada(&redirecting_to(&curious)).expect_err("denied");
    assert!(failure.message.contains(&curious.host), "{failure}");
    let requests = [storage.requests(""), curious.requests("")].concat();
    let headers: Vec<_> =
        requests.iter().map(|request| (request.header("authorization"), request.header("range"))).collect();
    assert_eq!(headers, [(None, Some("bytes=0-")); 3]);

    // A host that names the registry as its token server must not obtain a token with the registry's credentials.
    let realm = Arc::new(OnceLock::<String>::new());
    let named = realm.clone();
    let thief = Server::start(move |_| bearer_challenge(named.get().expect("set")));
    let registry = redirecting_to(&thief);
    realm.set(registry.host.clone()).expect("unset");
    pull_as_ada(&registry).expect_err("denied");
    let requests = registry.requests("/token");
    assert!(!requests.is_empty() && requests.iter().all(|request| request.header("authorization").is_none()));
}

#[test]
fn redirect_loop_ends() {
    let server = Server::start(|_| Response::new(302, "").header("Location", "/again"));
    let failure = Node::new().pull(&server.name()).expect_err("failed");
    assert!(failure.message.contains("redirects more than 10 times"), "{failure}");
}
