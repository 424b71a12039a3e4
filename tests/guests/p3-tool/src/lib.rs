//! A WASI 0.3 command for tests. It runs the operations in its arguments, each a list of words, and prints an error for
//! each one that fails. The standard library imports WASI 0.2, so the component mixes both versions.
#![forbid(unsafe_code)]
#![cfg(target_os = "wasi")]

mod files;
mod hostile;
mod network;
mod udp_peer;

use std::fmt::Debug;
use std::future::poll_fn;
use std::task::Poll;

use wasip3::cli::{environment, exit, stdin, stdout};
use wasip3::clocks::monotonic_clock;
use wasip3::wit_bindgen::StreamReader;
use wasip3::wit_stream;

wasip3::cli::command::export!(Tool);

struct Tool;

/// The name of an error code.
struct Error(String);

impl<E: Debug> From<E> for Error {
    fn from(error: E) -> Self {
        Self(format!("{error:?}").replace("ErrorCode::", ""))
    }
}

type Result<T = ()> = std::result::Result<T, Error>;

impl wasip3::exports::cli::run::Guest for Tool {
    async fn run() -> std::result::Result<(), ()> {
        let mut outcome = Ok(());
        for operation in environment::get_arguments().iter().skip(1) {
            if let Err(Error(code)) = perform(&operation.split(' ').collect::<Vec<_>>()).await {
                println!("{code}");
                outcome = Err(());
            }
        }
        outcome
    }
}

async fn perform(words: &[&str]) -> Result {
    match words {
        ["env", name] => {
            let value = environment::get_environment().into_iter().find(|(known, _)| known == name);
            stdout::write_via_stream(stream(value.unwrap_or_default().1 + "\n")).await?;
        }
        ["copy-stdin"] => stdout::write_via_stream(stdin::read_via_stream().0).await?,
        ["exit", code] => exit::exit_with_code(code.parse()?),
        ["random", count] => println!("{}", wasip3::random::random::get_random_bytes(count.parse()?).len()),
        ["sleep", nanoseconds] => {
            let (start, duration) = (monotonic_clock::now(), nanoseconds.parse()?);
            monotonic_clock::wait_for(duration).await;
            println!("{}", monotonic_clock::now() - start >= duration);
        }
        ["file", words @ ..] => files::perform(words).await?,
        ["net", words @ ..] => network::perform(words).await?,
        ["udp-peer", version, local, destinations @ ..] => udp_peer::run(version, local, destinations).await?,
        ["hostile", attack] => hostile::perform(attack).await?,
        _ => return Err(unknown()),
    }
    Ok(())
}

fn unknown() -> Error {
    Error("unknown operation".into())
}

/// Starts a call. Dropping the result cancels it.
async fn begin(call: impl Future) -> impl Sized {
    let mut call = Box::pin(call);
    let _ = poll_fn(|context| Poll::Ready(call.as_mut().poll(context))).await;
    call
}

/// Returns a stream that yields `data` and ends.
fn stream(data: impl Into<Vec<u8>>) -> StreamReader<u8> {
    let ((mut writer, reader), data) = (wit_stream::new(), data.into());
    wasip3::spawn_local(async move { drop(writer.write_all(data).await) });
    reader
}

async fn print(data: StreamReader<u8>) {
    println!("{}", String::from_utf8_lossy(&data.collect().await));
}
