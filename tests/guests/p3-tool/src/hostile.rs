//! Attempts to exhaust the node. Each prints a line when it starts.

use std::hint::black_box;
use std::mem::forget;

use wasip3::clocks::monotonic_clock::wait_for;
use wasip3::filesystem::types::{DescriptorFlags, OpenFlags, PathFlags};
use wasip3::http::types::{ErrorCode, Fields, Request};
use wasip3::sockets::types::{IpAddressFamily, TcpSocket};
use wasip3::{wit_bindgen, wit_future, wit_stream};

use crate::{Result, begin, files, unknown};

/// Number of attempts, which is far above every limit.
const ATTEMPTS: usize = 200_000;

pub(crate) async fn perform(attack: &str) -> Result {
    println!("started");
    match attack {
        "spin" => loop {
            black_box(());
        },
        "yield" => loop {
            wit_bindgen::yield_async().await;
        },
        "block" => wait_for(u64::MAX).await,
        "deadlock" => {
            let (mut writer, _reader) = wit_stream::new::<u8>();
            writer.write_all(vec![0]).await;
        }
        "pipe" => files::perform(&["copy", "/dev/zero", "/dev/null"]).await?,
        "long-error" => long_error().await,
        _ => repeat(attack).await?,
    }
    Ok(())
}

/// Leaves a long error with the host, and prints the length of its text when it comes back.
async fn long_error() {
    let (request, transmitted) = Request::new(Fields::new(), None, wit_future::new(|| Ok(None)).1, None);
    let (writer, result) = wit_future::new(|| Ok(()));
    let _body = Request::consume_body(request, result);
    let _ = writer.write(Err(ErrorCode::InternalError(Some("x".repeat(500_000))))).await;
    if let Err(ErrorCode::InternalError(Some(text))) = transmitted.await {
        println!("{}", text.len());
    }
}

async fn repeat(attack: &str) -> Result {
    let (root, _) = files::locate("/");
    let zero = files::open("/dev/zero", OpenFlags::empty(), DescriptorFlags::READ).await?;
    for _ in 0..ATTEMPTS {
        match attack {
            "memory" => forget(black_box(Vec::<u8>::with_capacity(4096))),
            "streams" => forget(wit_stream::new::<u8>()),
            "timers" => forget(begin(wait_for(u64::MAX)).await),
            "readers" => forget(zero.read_via_stream(0)),
            "listings" => forget(root.read_directory()),
            "sockets" => forget(TcpSocket::create(IpAddressFamily::Ipv4)?),
            "paths" => forget(begin(root.stat_at(PathFlags::empty(), "x".repeat(4000))).await),
            "requests" => {
                let headers = Fields::from_list(&[("x".into(), vec![b'x'; 60_000])])?;
                forget(Request::new(headers, None, wit_future::new(|| Ok(None)).1, None));
            }
            _ => return Err(unknown()),
        }
    }
    Ok(())
}
