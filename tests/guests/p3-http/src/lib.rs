//! A WASI 0.3 HTTP handler for tests. The request's path selects the behaviour.
#![forbid(unsafe_code)]
#![cfg(target_os = "wasi")]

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
        let text = format!("hello {}{path}", request.get_authority().unwrap_or_default());
        let (mut writer, body) = wit_stream::new();
        wasip3::spawn(async move {
            writer.write_all(text.into_bytes()).await;
            if path == "/trap-in-body" {
                std::process::abort();
            }
        });
        Ok(Response::new(Fields::new(), Some(body), trailers).0)
    }
}
