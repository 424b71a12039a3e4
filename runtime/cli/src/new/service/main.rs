//! An HTTP service that stores notes. Each request runs in a new instance, so all state is in the claim at `/data`.

use std::{env, fs, io, io::Write};

use axum::routing::{get, put};
use axum::{Json, Router, extract::Path};
use serde::{Deserialize, Serialize};
use wstd::http::{Body, Error, Request, Response, StatusCode};

#[derive(Deserialize, Serialize)]
struct Note {
    text: String,
}

fn routes() -> Router {
    Router::new()
        .route("/", get(async || format!("Hello from {}\n", env::var("HOSTNAME").unwrap_or_default())))
        .route("/healthz", get("ok\n"))
        .route("/notes/{id}", get(async |Path(id)| load(id).map(Json).map_err(to_response)))
        .route("/notes/{id}", put(async |Path(id), Json(note)| save(id, &note).map_err(to_response)))
}

#[wstd::http_server]
async fn main(request: Request<Body>) -> Result<Response<Body>, Error> {
    let is_head = request.method() == "HEAD";
    let mut response = wstd_axum::serve(request, routes()).await?;
    if is_head {
        // wstd panics on a length without a body.
        response.headers_mut().remove("content-length");
    }
    Ok(response)
}

fn load(id: u32) -> io::Result<Note> {
    Ok(serde_json::from_slice(&fs::read(format!("/data/{id}.json"))?)?)
}

/// Replaces a note in one step, so that neither a concurrent request nor a power cut finds half of it. A power cut can
/// leave a `.tmp` file behind.
fn save(id: u32, note: &Note) -> io::Result<()> {
    let mut random = [0; 8];
    wstd::rand::get_random_bytes(&mut random);
    let temporary = format!("/data/{:x}.tmp", u64::from_le_bytes(random));

    let mut file = fs::File::create_new(&temporary)?;
    file.write_all(&serde_json::to_vec(note)?)
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&temporary, format!("/data/{id}.json")))
        .inspect_err(|_| _ = fs::remove_file(&temporary))?;
    fs::File::open("/data")?.sync_all()
}

fn to_response(error: io::Error) -> (StatusCode, String) {
    match error.kind() {
        io::ErrorKind::NotFound => (StatusCode::NOT_FOUND, "not found\n".into()),
        _ => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
    }
}
