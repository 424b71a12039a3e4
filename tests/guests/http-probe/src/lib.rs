//! A wasi:http handler for tests. The path selects its behaviour.
//!
//! | Path | Behaviour |
//! |---|---|
//! | `/` | Responds with `hello` |
//! | `/count` | Increments a static counter and responds with it: `1` in a new instance |
//! | `/trap`, `/exit`, `/spin`, `/silent` | Traps, exits with code 3, loops forever or returns, without a response |
//! | `/late-trap` | Sends `partial`, then traps |
//! | `/sleep?ms=N` | Sleeps, then responds with `slept` |
//! | `/grow?mib=N` | Allocates and writes memory, then responds with `grown` |
//! | `/flood?NAME` | Sends an endless body until a write fails, then writes `/data/NAME` |
//! | `/ticks` | Sends a line every second, even if writes fail |
//! | `/work?NAME` | Creates `/data/NAME.begun`, waits until that is gone, then writes the body's length to `/data/NAME` |
//! | `/log?text=T` | Prints `T` to standard output and responds with `logged` |
//! | `/echo`, `/length` | Responds with the request body, or with its length |
//! | `/fetch?url=U` | Responds with the status and body from `U`, or with 502 and the error code |
//! | `/fields` | Creates 32 KiB header maps and never drops them |
//! | `/fan-out?n=N&url=U` | Sends `N` concurrent requests and responds with `succeeded=S failed=F` |
//!
//! Generated bodies end with a newline. `url` and `text` extend to the end of the query and are not decoded.

#![forbid(unsafe_code)]

use std::fs;
use std::hint::black_box;
use std::io::Write;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::outgoing_handler;
use wasip2::http::types::{
    ErrorCode, Fields, FutureIncomingResponse, IncomingBody, IncomingRequest, IncomingResponse, OutgoingBody,
    OutgoingRequest, OutgoingResponse, ResponseOutparam, Scheme,
};
use wasip2::io::streams::{OutputStream, StreamError};

static COUNT: AtomicU32 = AtomicU32::new(0);

/// The implementation of `wasi:http/incoming-handler`.
pub struct Probe;

#[cfg(target_family = "wasm")]
wasip2::http::proxy::export!(Probe);

impl Guest for Probe {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let target = request.path_with_query().unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let rest = |key: &str| query.split_once(key).map_or("", |(_, rest)| rest);
        let number = |key: &str| rest(key).split('&').next().and_then(|text| text.parse::<usize>().ok()).unwrap_or(0);
        let body = || request.consume().expect("first call");
        let (status, text) = match path {
            "/" => (200, "hello".to_owned()),
            "/count" => (200, (COUNT.fetch_add(1, Ordering::Relaxed) + 1).to_string()),
            "/trap" => std::process::abort(),
            "/exit" => return wasip2::cli::exit::exit_with_code(3),
            "/spin" => loop {
                black_box(());
            },
            "/silent" => return,
            "/late-trap" => {
                return respond(out, 200, |output| {
                    let _ = output.blocking_write_and_flush(b"partial\n");
                    std::process::abort()
                });
            }
            "/sleep" => {
                std::thread::sleep(Duration::from_millis(number("ms=") as u64));
                (200, "slept".to_owned())
            }
            "/grow" => {
                (0..number("mib=")).for_each(|_| std::mem::forget(black_box(vec![1_u8; 1 << 20])));
                (200, "grown".to_owned())
            }
            "/flood" => {
                return respond(out, 200, |output| {
                    while output.write_all(&[b'x'; 16 * 1024]).is_ok() {}
                    let _ = fs::write(format!("/data/{query}"), "ended");
                    false
                });
            }
            "/ticks" => {
                return respond(out, 200, |output| {
                    loop {
                        let _ = output.blocking_write_and_flush(b"tick\n");
                        std::thread::sleep(Duration::from_secs(1));
                    }
                });
            }
            "/work" => {
                let marker = format!("/data/{query}.begun");
                fs::write(&marker, "").expect("a volume");
                while fs::metadata(&marker).is_ok() {
                    std::thread::sleep(Duration::from_millis(20));
                }

                let result = copy(&body(), &mut std::io::sink()).map_or("incomplete".into(), |bytes| bytes.to_string());
                fs::write(format!("/data/{query}"), &result).expect("a volume");
                (200, result)
            }
            "/log" => {
                println!("{}", rest("text="));
                (200, "logged".to_owned())
            }
            "/echo" => return respond(out, 200, |output| copy(&body(), output).is_some()),
            "/length" => match copy(&body(), &mut std::io::sink()) {
                Some(length) => (200, length.to_string()),
                None => (400, "incomplete body".to_owned()),
            },
            "/fetch" => match start(rest("url=")).and_then(finish) {
                Ok(response) => {
                    let body = response.consume().expect("first call");
                    return respond(out, response.status(), |output| copy(&body, output).is_some());
                }
                Err(code) => (502, format!("{code:?}")),
            },
            "/fields" => {
                let entries = [("x-filler".to_owned(), vec![b'x'; 32 * 1024])];
                loop {
                    match Fields::from_list(&entries) {
                        Ok(fields) => std::mem::forget(fields),
                        Err(error) => break (500, format!("{error:?}")),
                    }
                }
            }
            "/fan-out" => {
                let count = number("n=");
                let started: Vec<_> = (0..count).map(|_| start(rest("url="))).collect();
                let succeeded = started.into_iter().filter_map(|request| request.and_then(finish).ok()).count();
                (200, format!("succeeded={succeeded} failed={}", count - succeeded))
            }
            _ => (404, "not found".to_owned()),
        };
        respond(out, status, |output| output.write_all(format!("{text}\n").as_bytes()).is_ok());
    }
}

fn start(url: &str) -> Result<FutureIncomingResponse, ErrorCode> {
    let (scheme, rest) = match url.split_once("://").ok_or(ErrorCode::HttpRequestUriInvalid)? {
        ("http", rest) => (Scheme::Http, rest),
        ("https", rest) => (Scheme::Https, rest),
        (other, rest) => (Scheme::Other(other.to_owned()), rest),
    };
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let request = OutgoingRequest::new(Fields::new());
    request
        .set_scheme(Some(&scheme))
        .and(request.set_authority(Some(authority)))
        .and(request.set_path_with_query(Some(&format!("/{path}"))))
        .map_err(|()| ErrorCode::HttpRequestUriInvalid)?;
    outgoing_handler::handle(request, None)
}

fn finish(response: FutureIncomingResponse) -> Result<IncomingResponse, ErrorCode> {
    response.subscribe().block();
    response.get().expect("the response is ready").expect("first call")
}

/// Sends the head of a response, then calls `write`, which returns whether it wrote the whole body.
fn respond(out: ResponseOutparam, status: u16, write: impl FnOnce(&mut OutputStream) -> bool) {
    let response = OutgoingResponse::new(Fields::new());
    response.set_status_code(status).expect("a valid status");
    let body = response.body().expect("first call");
    ResponseOutparam::set(out, Ok(response));
    let is_complete = write(&mut body.write().expect("first call"));
    if is_complete {
        let _ = OutgoingBody::finish(body, None);
    }
}

/// Copies a body and returns its length, or `None` if a read or a write fails.
fn copy(body: &IncomingBody, output: &mut impl Write) -> Option<u64> {
    let (input, mut length) = (body.stream().expect("first call"), 0);
    loop {
        match input.blocking_read(64 * 1024) {
            Ok(chunk) if output.write_all(&chunk).is_ok() => length += chunk.len() as u64,
            Err(StreamError::Closed) => return Some(length),
            _ => return None,
        }
    }
}
