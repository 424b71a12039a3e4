//! The OPC UA client in Python, against the server of asyncua.

use std::process::Command;

use husk_test_support::husk::root;

use crate::languages::example::Example;
use crate::languages::site::{FIRST, SECOND, Site, finish_without_restart, serve, until_logged};

#[test]
fn subscription_follows_a_restarted_server() {
    let Some(opcua) = Example::find("opcua/subscribe.wasm") else { return };
    let Some(mut site) = Site::start() else { return };
    let mut run = site.run(&opcua.directory.join("pod.yaml"), &[]);
    until_logged(&mut run, "ConnectionRefusedError");

    // Python finds its virtual environment only by the real path of the directory.
    let python = opcua.directory.join("toolchain").canonicalize().expect("a symlink").join("python");
    let script = root().join("tests/system/tests/languages/opcua_server.py");
    for (address, value) in [(FIRST, "20"), (SECOND, "70")] {
        site.move_to(address);
        let _server = serve(Command::new(&python).arg(&script).args([address, value]), address, 4840);

        run.wait_for_log("subscribe", "subscribing to Boiler temperature");
        for fraction in [".25", ".75", ".25"] {
            run.wait_for_log("subscribe", &format!("ns=2;s=Temperature = {value}{fraction}"));
        }
    }
    finish_without_restart(run, "subscribe");
}
