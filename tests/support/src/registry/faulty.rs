//! A mock registry that serves a real image and injects faults.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use super::image::{Image, digest};

/// Fault to inject.
#[derive(Clone, Debug)]
pub enum Fault {
    /// No fault.
    None,
    /// Closes the connection after `after` bytes of a layer, `times` times.
    Cut {
        /// Number of bytes that are sent first.
        after: usize,
        /// Number of responses that are cut.
        times: usize,
    },
    /// Closes the connection once after `after` bytes of a layer, and ignores `Range` headers.
    CutWithoutRanges {
        /// Number of bytes that are sent first.
        after: usize,
    },
    /// Sends `after` bytes of a layer and then stalls.
    Stalled {
        /// Number of bytes that are sent first.
        after: usize,
    },
    /// Never responds to manifest requests.
    Silent,
    /// Corrupts one byte of the layer.
    WrongLayer,
    /// Alters the manifest by one byte.
    WrongManifest,
    /// Responds to manifest requests with this status and body.
    Status(&'static str, &'static str),
    /// Sends a manifest that never ends.
    EndlessManifest,
}

/// A registry that serves one image under every name.
pub struct FaultyRegistry {
    /// Address, such as `127.0.0.1:40123`.
    pub host: String,
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    image: Image,
    fault: Fault,
    requests: Vec<String>,
    /// Number of connections that the client closed before the end of a stalled response.
    aborted: usize,
}

impl FaultyRegistry {
    /// Starts the registry on a loopback port.
    pub fn start(image: &Image, fault: Fault) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let host = listener.local_addr().expect("bound").to_string();
        let shared = Shared { image: image.clone(), fault, requests: Vec::new(), aborted: 0 };
        let shared = Arc::new(Mutex::new(shared));
        let state = shared.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = state.clone();
                thread::spawn(move || serve(stream, &state));
            }
        });
        Self { host, shared }
    }

    /// Returns the reference of an image in this registry, given its repository and tag.
    pub fn name(&self, rest: &str) -> String {
        format!("{}/{rest}", self.host)
    }

    /// Sets the fault for subsequent requests.
    pub fn set(&self, fault: Fault) {
        locked(&self.shared).fault = fault;
    }

    /// Returns the path and range of each request that contains the text.
    pub fn requests(&self, text: &str) -> Vec<String> {
        locked(&self.shared).requests.iter().filter(|request| request.contains(text)).cloned().collect()
    }

    /// Returns the number of stalled responses that the client has aborted.
    pub fn aborted(&self) -> usize {
        locked(&self.shared).aborted
    }
}

fn locked(shared: &Mutex<Shared>) -> std::sync::MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Serves one request per connection.
fn serve(mut stream: TcpStream, shared: &Mutex<Shared>) {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read(&mut byte) {
            Ok(1) => head.push(byte[0]),
            _ => return,
        }
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    let path = head.split(' ').nth(1).unwrap_or_default().to_owned();
    let range = head.lines().find_map(|line| line.to_ascii_lowercase().strip_prefix("range: ").map(str::to_owned));
    let range_start =
        range.as_deref().and_then(|range| range.strip_prefix("bytes=")?.split('-').next()?.parse::<usize>().ok());
    let (image, fault) = {
        let mut shared = locked(shared);
        shared.requests.push(format!("{path} {}", range.unwrap_or_default()));
        let fault = shared.fault.clone();
        // Count down the faults that occur a limited number of times.
        let is_layer = path.ends_with(&digest(shared.image.layer()));
        match &mut shared.fault {
            Fault::Cut { times, .. } if is_layer && *times > 0 => *times -= 1,
            Fault::CutWithoutRanges { .. } if is_layer => shared.fault = Fault::CutWithoutRanges { after: usize::MAX },
            _ => {}
        }
        (shared.image.clone(), fault)
    };
    let _ = match path {
        path if path.contains("/manifests/") => manifest(&mut stream, &image, &fault),
        path if path.contains("/blobs/") => {
            let blob = image.blobs.iter().find(|blob| path.ends_with(&digest(blob)));
            match blob {
                Some(blob) if *blob == image.layer() => layer(&mut stream, blob, range_start, &fault, shared),
                Some(blob) => respond(&mut stream, "200 OK", "application/octet-stream", blob),
                None => respond(&mut stream, "404 Not Found", "text/plain", b"no such blob"),
            }
        }
        _ => respond(&mut stream, "200 OK", "application/json", b"{}"),
    };
}

fn manifest(stream: &mut TcpStream, image: &Image, fault: &Fault) -> std::io::Result<()> {
    let (text, media_type) = (&image.manifest.text, image.manifest.media_type);
    match fault {
        Fault::Status(status, body) => respond(stream, status, "application/json", body.as_bytes()),
        Fault::Silent => {
            stream.read_exact(&mut [0]).ok();
            Ok(())
        }
        Fault::EndlessManifest => {
            write!(stream, "HTTP/1.1 200 OK\r\nContent-Type: {media_type}\r\nConnection: close\r\n\r\n")?;
            // Write until the client disconnects.
            loop {
                stream.write_all(&[b' '; 65536])?;
            }
        }
        Fault::WrongManifest => {
            let text = String::from_utf8_lossy(text).replacen("\"schemaVersion\":2", "\"schemaVersion\": 2", 1);
            respond(stream, "200 OK", media_type, text.as_bytes())
        }
        _ => respond(stream, "200 OK", media_type, text),
    }
}

fn layer(
    stream: &mut TcpStream,
    blob: &[u8],
    range_start: Option<usize>,
    fault: &Fault,
    shared: &Mutex<Shared>,
) -> std::io::Result<()> {
    let ranges = !matches!(fault, Fault::CutWithoutRanges { .. });
    let range_start = range_start.filter(|range_start| ranges && *range_start < blob.len());
    let status = if range_start.is_some() { "206 Partial Content" } else { "200 OK" };
    let mut rest = blob[range_start.unwrap_or(0)..].to_vec();
    let length = rest.len();
    match fault {
        Fault::Cut { after, times: 1.. } | Fault::CutWithoutRanges { after } | Fault::Stalled { after } => {
            rest.truncate(*after);
        }
        Fault::WrongLayer => *rest.last_mut().expect("not empty") ^= 1,
        _ => {}
    }
    let sent = write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n")
        .and_then(|()| stream.write_all(&rest));
    // A write fails if the client has closed the connection before the response started.
    if matches!(fault, Fault::Stalled { .. }) && (sent.is_err() || !matches!(stream.read(&mut [0]), Ok(1..))) {
        locked(shared).aborted += 1;
    }
    sent
}

fn respond(stream: &mut TcpStream, status: &str, media_type: &str, body: &[u8]) -> std::io::Result<()> {
    let length = body.len();
    write!(
        stream,
        "HTTP/1.1 {status}\r\nContent-Type: {media_type}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n"
    )?;
    stream.write_all(body)
}
