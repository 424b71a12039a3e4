//! `/metrics` with the `Accept` headers of scrapers.

use std::os::unix::net::UnixStream;

use husk_test_support::client::{Response, send_request_over};
use husk_test_support::world::{World, restarts, shell};

use crate::clients::cluster;

const RESTARTS: &str = "kube_pod_container_status_restarts";

fn scrape(world: &World, accept: &str) -> Response {
    let stream = UnixStream::connect(world.path("husk.sock")).expect("a connection");
    send_request_over(stream, &format!("Accept: {accept}\r\n"), "GET", "/metrics", None).expect("a response")
}

#[test]
fn format_follows_the_accept_header() {
    let Some(world) = cluster::start() else { return };
    let openmetrics = "application/openmetrics-text;version=1.0.0";
    for (accept, is_openmetrics) in [
        ("*/*".to_owned(), false),
        ("text/plain;version=0.0.4".into(), false),
        (format!("{openmetrics};q=0.2,text/plain;version=0.0.4;q=0.3"), false),
        (format!("application/vnd.google.protobuf;q=0.6,{openmetrics};q=0.5,text/plain;q=0.3,*/*;q=0.2"), true),
    ] {
        let Response { head, body, .. } = scrape(&world, &accept);
        let (content_type, family) = match is_openmetrics {
            true => ("application/openmetrics-text; version=1.0.0", "kubelet_started_pods"),
            false => ("text/plain; version=0.0.4", "kubelet_started_pods_total"),
        };
        assert!(head.contains(content_type), "{accept}: {head}");
        assert!(body.contains(&format!("# TYPE {family} counter\nkubelet_started_pods_total 0\n")), "{body}");
        assert!(body.contains(&format!("# HELP {family} ")), "{body}");
        assert_eq!(body.ends_with("# EOF\n"), is_openmetrics, "{accept}");
    }
}

#[test]
fn restarts_are_counted_until_the_pod_is_gone() {
    let Some(mut world) = cluster::start() else { return };
    let uid = world.create("crashing", &shell("exit 1"))["metadata"]["uid"].take();
    world.pod_until("crashing", |pod| restarts(pod) > 0);
    let series = format!(r#"{RESTARTS}_total{{namespace="default",pod="crashing",uid={uid},container="app"}} "#);
    let count = |world: &World| -> Option<i64> {
        scrape(world, "*/*").body.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
    };
    world.until("the metric equals the status", |world| {
        (count(world)? == restarts(&world.pod("crashing")?)).then_some(())
    });
    world.delete("crashing");
    world.until("the series is gone", |world| count(world).is_none().then_some(()));
}
