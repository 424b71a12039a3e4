//! A WASI 0.3 HTTP handler for tests. The request's path selects the behaviour, mostly as in `http-probe`.
#![forbid(unsafe_code)]
#![cfg(target_os = "wasi")]

use std::fs;

use wasip3::clocks::monotonic_clock::wait_for;
use wasip3::http::types::{ErrorCode, Fields, Request, Response};
use wasip3::{wit_future, wit_stream};

wasip3::http::service::export!(Handler);

struct Handler;

impl wasip3::exports::http::handler::Guest for Handler {
    async fn handle(request: Request) -> Result<Response, ErrorCode> {
        let path = request.get_path_with_query().unwrap_or_default();
        let (_, trailers) = wit_future::new(|| Ok(None));
        match path.as_str() {
            "/echo" => {
                let (body, trailers) = Request::consume_body(request, wit_future::new(|| Ok(())).1);
                return Ok(Response::new(Fields::new(), Some(body), trailers).0);
            }
            "/error" => return Err(ErrorCode::ConfigurationError),
            "/trap" => std::process::abort(),
            "/spin" => {
                println!("spinning");
                loop {
                    std::hint::black_box(());
                }
            }
            _ => {}
        }
        let text = match path.strip_prefix("/work?") {
            Some(name) => work(name, request).await,
            None => format!("hello {}{path}", request.get_authority().unwrap_or_default()),
        };
        let (mut writer, body) = wit_stream::new();
        wasip3::spawn_local(async move {
            writer.write_all(text.into_bytes()).await;
            if let Some(name) = path.strip_prefix("/flood?") {
                while writer.write_all(vec![b'x'; 16 << 10]).await.is_empty() {}
                fs::write(format!("/data/{name}"), "ended").expect("a volume");
            }
            if path == "/late-trap" {
                std::process::abort();
            }
        });
        Ok(Response::new(Fields::new(), Some(body), trailers).0)
    }
}

async fn work(name: &str, request: Request) -> String {
    let marker = format!("/data/{name}.begun");
    fs::write(&marker, "").expect("a volume");
    while fs::metadata(&marker).is_ok() {
        wait_for(20_000_000).await;
    }

    let (body, trailers) = Request::consume_body(request, wit_future::new(|| Ok(())).1);
    let length = body.collect().await.len();
    let result = trailers.await.map_or("incomplete".into(), |_| length.to_string());
    fs::write(format!("/data/{name}"), &result).expect("a volume");
    result
}
