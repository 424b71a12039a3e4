//! An HTTP handler that logs the configuration value `GREETING`, with the request's path as the context.

#![forbid(unsafe_code)]
#![cfg(target_family = "wasm")]

mod bindings;

use wasip2::exports::http::incoming_handler::Guest;
use wasip2::http::types::{Fields, IncomingRequest, OutgoingResponse, ResponseOutparam};

use self::bindings::wasi::config0_2_0_rc_1::store;
use self::bindings::wasi::logging0_1_0_draft::logging::{Level, log};

struct Server;

wasip2::http::proxy::export!(Server);

impl Guest for Server {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let greeting = store::get("GREETING").expect("no error").unwrap_or_default();
        log(Level::Info, &request.path_with_query().unwrap_or_default(), &greeting);
        ResponseOutparam::set(out, Ok(OutgoingResponse::new(Fields::new())));
    }
}
