//! An HTTP service with probes and a graceful stop.

mod http;
mod signals;

use std::time::Duration;
use std::{env, io};

use http::{Request, Response, Server};

/// A Service cannot reach a server that listens on 127.0.0.1.
const ADDRESS: &str = "0.0.0.0:8080";
/// Maximum time between two checks for the stop signal, which does not interrupt a wait.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

fn handle(request: &Request) -> Response {
    match (request.method, request.path) {
        ("GET" | "HEAD", "/") => {
            let pod = env::var("HOSTNAME").unwrap_or_default();
            Response::new(200, format!("Hello from {pod}\n"))
        }
        ("POST", "/echo") => Response::new(200, request.body),
        // A failure here restarts the container.
        ("GET", "/healthz") => Response::new(200, "ok\n"),
        // Return 503 here while the pod should get no requests.
        ("GET", "/readyz") => Response::new(200, "ok\n"),
        _ => Response::new(404, "not found\n"),
    }
}

fn main() -> io::Result<()> {
    let mut server = Server::bind(ADDRESS)?;
    println!("listening on {ADDRESS}");

    while !signals::stop_requested() {
        server.poll(POLL_INTERVAL, handle);
    }

    println!("finishing the open requests");
    server.finish(handle);
    println!("stopped");
    Ok(())
}
