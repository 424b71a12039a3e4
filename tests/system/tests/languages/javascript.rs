//! The HTTP server in JavaScript.

use husk_test_support::husk::Ended;
use serde_json::{Value, json};

use crate::languages::example::{Example, assert_exit};

const MODULE: &str = "javascript/decoder.wasm";
const MEMORY: &str = "32Mi";

/// Runs the server as the sidecar of a shell script, in which `post` sends a request and prints the response's status.
fn serve(javascript: &Example, script: &str) -> Ended {
    let mut pod = javascript.pod(&[], MEMORY);
    let mut server = pod["spec"]["containers"][0].take();
    server["restartPolicy"] = json!("Always");
    server["startupProbe"] =
        json!({"httpGet": {"path": "/healthz", "port": 8080}, "periodSeconds": 1, "failureThreshold": 30});
    let post = r"post() { curl -s -o /dev/null -w '%{http_code}\n' --data-binary $1 http://localhost:8080/decode; }";
    pod["spec"]["containers"] = json!([{
        "name": "client", "image": "busybox", "command": ["sh", "-c", format!("{post}; {script}")],
        "workingDir": server["workingDir"], "volumeMounts": server["volumeMounts"],
    }]);
    pod["spec"]["initContainers"] = json!([server]);
    javascript.start(&pod).finish()
}

#[test]
fn manifest_prints_the_readings() {
    let Some(javascript) = Example::find(MODULE) else { return };
    let ended = javascript.run_manifest();
    let readings: Value = serde_json::from_str(&ended.log("client").concat()).expect("JSON");
    let expected =
        json!([{"celsius": 21.5, "humidity": 48.5, "battery": 95}, {"celsius": -2.5, "humidity": 80, "battery": 94}]);
    assert_eq!(readings, expected);
    assert_eq!(ended.log("decoder"), ["husk: serving HTTP on port 8080", "decoded 2 readings"]);
}

#[test]
fn server_exits_with_zero_when_stopped() {
    let Some(javascript) = Example::find(MODULE) else { return };
    let ended = serve(&javascript, "post 0866615f; post xyz");
    assert_eq!(ended.log("client"), ["200", "400"]);
    assert_exit(&ended, 0, "Completed");
}

#[test]
fn growth_beyond_the_limit_fails_one_request() {
    let Some(javascript) = Example::find(MODULE) else { return };
    javascript.write("large", &"0866615f".repeat(500_000));
    let ended = serve(&javascript, "post @large; post 0866615f");
    assert_eq!(ended.log("client"), ["500", "200"], "{:#?}", ended.log("app"));
    assert_eq!(ended.container("app")["restartCount"], 0);
}

#[test]
fn too_low_a_limit_is_oom_killed() {
    let Some(javascript) = Example::find(MODULE) else { return };
    assert_exit(&javascript.run(&[], "4Mi"), 137, "OOMKilled");
}
