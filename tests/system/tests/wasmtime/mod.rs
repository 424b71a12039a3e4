//! Verifies with `wasmtime serve` the outcomes that the tests of Husk's HTTP server expect.

use std::net::TcpStream;
use std::process::Command;

use husk_prerequisites::built;
use husk_test_support::namespace::is_isolated;
use husk_test_support::peers::Process;
use husk_test_support::wait::until;
use husk_tests::http_cases::{GUESTS, Runtime, Server};

#[test]
fn wasmtime_serve_has_the_expected_outcomes() {
    if !is_isolated() {
        return;
    }

    for (guest, address) in GUESTS.into_iter().zip(["127.0.0.1:8001", "127.0.0.1:8002"]) {
        let data = tempfile::tempdir().expect("a directory");
        let mut command = Command::new("wasmtime");
        command.args(["serve", "-S", "cli", "--max-instance-reuse-count", "1", "--addr", address]);
        command.arg(format!("--dir={}::/data", data.path().display())).arg(built::guest(&format!("{guest}.wasm")));

        let _process = Process(command.spawn().expect("`cargo xtask test wasmtime` puts wasmtime on the PATH"));
        until("wasmtime listens", || TcpStream::connect(address).ok());
        Server { runtime: Runtime::Wasmtime, guest, address, data: data.path() }.check();
    }
}
