//! Tag lists with several pages, from which a push selects the bases of its deltas.

use husk_engine::Metering;
use husk_images::bundle::{self, BuildOptions, Bundle, Plan, PodFile};
use husk_images::{ImageTable, Keyring, RegistryAccess};

use crate::interop::server::{Response, Server};
use crate::interop::support::{Node, insecure, module};

/// Pushes the tag `1` to a registry whose tag list has these pages. Returns the registry and the warning.
fn push(pages: impl Fn(u32) -> Response + Send + 'static) -> (Server, Option<String>) {
    let server = Server::start(move |request| match request.line().split_once("/tags/list") {
        Some((_, query)) => pages(query.strip_prefix("?page=").map_or(0, |page| page.parse().expect("a number"))),
        None => Response::new(200, r#"{"schemaVersion": 2, "manifests": []}"#),
    });
    let name = server.name();
    let node = Node::new();

    let text = format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: app}}, spec: {{containers: [{{name: app, image: '{name}'}}]}}}}"
    );
    let images = ImageTable::new([(name.clone(), node.file("app.wasm", &module(&"x".repeat(10_000))))]);
    let plan = Plan {
        name: "edge",
        pods: vec![(PodFile { name: "app.yaml".into(), text }, node.path("."))],
        images: &images,
        targets: &[],
        metering: Metering::Fuel,
        compile: &|_, _, _| Err("no target needs code".into()),
    };
    bundle::build(plan, &BuildOptions::default(), &node.path("app.tar")).expect("a bundle");

    let bundle = Bundle::open(&node.path("app.tar")).expect("opened");
    let pushed = husk_images::push(
        &bundle,
        &name.parse().expect("a name"),
        &insecure(&name),
        &Keyring::default(),
        &[],
        &RegistryAccess::default(),
    );
    (server, pushed.expect("pushed").warning)
}

/// Returns a page with the tag `0.NUMBER`.
fn page(number: u32, link: &str) -> Response {
    Response::new(200, format!(r#"{{"tags": ["0.{number}"]}}"#)).header("Link", link)
}

fn next(number: u32) -> String {
    format!(r#"</v2/team/app/tags/list?page={number}>; rel="next""#)
}

#[test]
fn bases_come_from_the_last_page() {
    let other = Server::start(|_| Response::new(404, ""));
    let elsewhere = format!("<http://{}/list?page=3>; rel=next", other.host);

    let (server, warning) = push(move |number| match number {
        0 => page(number, &next(1)),
        1 => page(number, r#"<?page=0>; rel="prev", <?page=2>; type="application/json"; REL="last next""#),
        2 => page(number, &elsewhere),
        _ => page(number, "<?page=2>; rel=prev"),
    });

    assert_eq!(warning, None);
    assert_eq!([0, 1, 2, 3].map(|tag| server.requests(&format!("/manifests/0.{tag}")).len()), [0, 1, 1, 1]);
    assert!(other.requests("").is_empty());
}

#[test]
fn incomplete_list_causes_a_warning() {
    let looping: fn(u32) -> Response = |number| page(number, &next(number % 2 + 1));
    for (pages, requests, cause) in [
        (looping, 3, "form a loop"),
        (|number| page(number, &next(number + 1)), 200, "after 200 pages"),
        (|number| if number == 0 { page(0, &next(1)) } else { Response::new(404, "") }, 2, "status 404"),
        (|_| Response::new(403, ""), 1, "status 403"),
        (|_| Response::new(200, "<html>"), 1, "not valid"),
    ] {
        let (server, warning) = push(pages);

        assert!(warning.as_ref().is_some_and(|text| text.contains(cause)), "{warning:?}");
        assert_eq!(server.requests("/tags/list").len(), requests);
    }
}

#[test]
fn repository_without_tags_causes_no_warning() {
    for (status, body) in [(404, ""), (200, r#"{"tags": null}"#)] {
        assert_eq!(push(move |_| Response::new(status, body)).1, None);
    }
}
