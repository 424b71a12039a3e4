//! `looper KIND` repeats one kind of host call or API request without a pause. It prints `looping` after the first round,
//! and fails if a call does. It needs a writable `/tmp`, and for the API the right to edit its namespace `default`.

#![forbid(unsafe_code)]

mod api;

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream, ToSocketAddrs as _, UdpSocket};
use std::time::{Duration, SystemTime};

use self::api::{Api, copy_body};

const FILE: &str = "/tmp/file";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

type Round = Box<dyn FnMut(u64) -> io::Result<()>>;

fn main() -> io::Result<()> {
    let kind = std::env::args().nth(1).unwrap_or_default();
    let mut round = kind.strip_prefix("api-").map_or_else(|| host_call(&kind), api_request)?;

    round(0)?;
    println!("looping");
    (1..).try_for_each(round)
}

fn host_call(kind: &str) -> io::Result<Round> {
    Ok(match kind {
        "compute" => Box::new(|number| ignore(number.to_string())),
        "clock" => Box::new(|_| SystemTime::UNIX_EPOCH.elapsed().map(drop).map_err(io::Error::other)),
        "random" => Box::new(|_| ignore(wasip2::random::random::get_random_bytes(4096))),
        "sleep" => Box::new(|_| {
            std::thread::sleep(Duration::from_micros(100));
            Ok(())
        }),
        "log" => Box::new(|number| writeln!(io::stdout(), "looping {number}")),
        "stat" => Box::new(|_| fs::metadata("/tmp").map(drop)),
        "file" => Box::new(|_| fs::write(FILE, [0; 4096]).and_then(|()| fs::read(FILE)).map(drop)),
        "flush" => Box::new(|_| File::create(FILE).and_then(|mut file| file.write_all(b"x").and(file.sync_all()))),
        "lookup" => Box::new(|number| ignore((format!("missing-{number}.example"), 80).to_socket_addrs())),
        "cached-lookup" => Box::new(|_| ("present.example", 80).to_socket_addrs().map(drop)),
        "connect" => {
            let listener = TcpListener::bind("127.0.0.1:0")?;
            Box::new(move |_| {
                TcpStream::connect(listener.local_addr()?).and_then(|_client| listener.accept()).map(drop)
            })
        }
        "tcp" => {
            let listener = TcpListener::bind("127.0.0.1:0")?;
            let mut client = TcpStream::connect(listener.local_addr()?)?;
            let (mut server, _) = listener.accept()?;
            Box::new(move |_| client.write_all(b"x").and_then(|()| server.read_exact(&mut [0])))
        }
        "udp" => {
            let socket = UdpSocket::bind("127.0.0.1:0")?;
            Box::new(move |_| socket.send_to(b"x", socket.local_addr()?).and_then(|_| socket.recv(&mut [0])).map(drop))
        }
        _ => return Err(unknown(kind)),
    })
}

fn api_request(verb: &str) -> io::Result<Round> {
    let api = Api::new()?;
    let name = std::env::var("HOSTNAME").unwrap_or_default();
    let path = format!("{CONFIG_MAPS}/{name}");
    let watch = format!("{CONFIG_MAPS}?watch=1");
    let object = move |number: u64| format!(r#"{{"metadata":{{"name":"{name}"}},"data":{{"round":"{number}"}}}}"#);

    if ["get", "update", "patch"].contains(&verb) {
        api.call("POST", CONFIG_MAPS, &object(0))?;
    }
    Ok(match verb {
        "get" => Box::new(move |_| api.call("GET", &path, "")),
        "list" => Box::new(move |_| api.call("GET", CONFIG_MAPS, "")),
        "watch" => Box::new(move |_| api.send("GET", &watch, "").map(drop)),
        "update" => Box::new(move |number| api.call("PUT", &path, &object(number))),
        "patch" => Box::new(move |number| api.call("PATCH", &path, &object(number))),
        "create-delete" => Box::new(move |number| {
            api.call("POST", CONFIG_MAPS, &object(number))?;
            api.call("DELETE", &path, "")
        }),
        "unread-lists" => leak(api, CONFIG_MAPS.into()),
        "leaked-watches" => leak(api, watch),
        "starved-watch" => Box::new(move |_| starve(&api, &format!("{watch}&fieldSelector=metadata.name%3Dlate"))),
        _ => return Err(unknown(verb)),
    })
}

/// Keeps each response open without reading it, and prints the failures.
fn leak(api: Api, path: String) -> Round {
    let mut kept = Vec::new();
    Box::new(move |_| {
        match api.send("GET", &path, "") {
            Ok(response) => kept.push(response),
            Err(error) => {
                println!("after {}: {error}", kept.len());
                std::thread::sleep(Duration::from_secs(1));
            }
        }
        Ok(())
    })
}

/// Prints the events of a watch twice: while unread lists fill the container's memory, and after they are dropped.
fn starve(api: &Api, watch: &str) -> io::Result<()> {
    let starved = api.send("GET", watch, "")?;
    let unread = Vec::from_iter(std::iter::from_fn(|| api.send("GET", CONFIG_MAPS, "").ok()));
    println!("after {} lists", unread.len());
    copy_body(&starved, &mut io::stdout())?;

    // The server may see the next request before it has noticed that these connections are closed.
    drop(unread);
    loop {
        match api.send("GET", watch, "") {
            Ok(repeated) => return copy_body(&repeated, &mut io::stdout()),
            Err(_) => std::thread::sleep(Duration::from_millis(100)),
        }
    }
}

fn ignore<T>(result: T) -> io::Result<()> {
    std::hint::black_box(result);
    Ok(())
}

fn unknown(kind: &str) -> io::Error {
    io::Error::other(format!("unknown kind {kind:?}; the source lists them"))
}
