//! The manifests in `tests/manifests` that need no agent, under `husk run`.

use husk_test_support::husk::{FAILED, SUCCEEDED, TIMED_OUT, container, output, run, seed, start};
use husk_test_support::wait;

#[test]
fn job_runs_until_interrupted() {
    let mut run = start(&seed("noise-survey.yaml"), &[]);
    run.wait_for_log("microphone", "recording for 48 hours");
    run.interrupt();
    let ended = run.finish();
    assert_eq!(ended.terminated("microphone")["exitCode"], 143);
}

#[test]
fn job_succeeds() {
    let ended = run(&seed("daily-total.yaml"), &[]);
    assert_eq!(ended.code, Some(SUCCEEDED), "{}", ended.stderr);
    assert_eq!(ended.log("sum"), ["897 kWh"]);
}

// spec: PHASE-05
#[test]
fn failed_pod_is_not_restarted() {
    let ended = run(&seed("battery-check.yaml"), &[]);
    assert_eq!(ended.code, Some(FAILED), "{}", ended.stderr);
    assert_eq!(ended.log("voltmeter"), ["2870 mV under load"]);
    assert_eq!(ended.container("voltmeter")["restartCount"], 0);
    assert_eq!(ended.phases().last(), Some(&"Failed"));
}

#[test]
fn container_policy_overrides_on_failure() {
    let mut run = start(&seed("weather-station.yaml"), &[]);
    run.wait_for_log("anemometer", "wind 4 m/s");
    run.wait_until(|seen| {
        seen.iter().map(|object| &object["status"]).any(|status| {
            status["phase"] == "Running" && container(status, "rain-gauge")["state"]["terminated"]["exitCode"] == 6
        })
    });

    run.interrupt();
    let ended = run.finish();
    assert_eq!(ended.container("rain-gauge")["restartCount"], 0);
    assert_eq!(ended.log("anemometer"), ["wind 4 m/s"]);
}

// spec: INIT-02
// spec: PHASE-07
#[test]
fn init_container_with_never_policy_fails_pod() {
    let ended = run(&seed("valve-controller.yaml"), &[]);
    assert_eq!(ended.code, Some(FAILED), "{}", ended.stderr);
    assert_eq!(ended.phases(), ["Pending", "Failed"]);
    assert_eq!(ended.terminated("interlock")["exitCode"], 9);
    assert!(!ended.reasons("actuator").contains(&"Started"));
}

#[test]
fn pod_with_restart_rule_runs_until_timeout() {
    wait::with_growing_timer("the container starts", |seconds| {
        let ended = run(&seed("modem-upload.yaml"), &["--timeout", &format!("{seconds}s")]);
        assert_eq!(ended.code, Some(TIMED_OUT), "{}", ended.stderr);
        ended.reasons("dialer").contains(&"Started").then_some(())
    });
}

#[test]
fn draft_rule_is_accepted_with_spelling_warning() {
    let checked = output(&["check", &seed("bus-poller.yaml").display().to_string()]);
    assert!(checked.status.success());
    let stderr = String::from_utf8_lossy(&checked.stderr);
    assert!(stderr.contains("warning") && stderr.contains("onExit"), "{stderr}");
    let mut run = start(&seed("bus-poller.yaml"), &[]);
    run.wait_for_log("poller", "polling units 3 and 17");
    run.interrupt();
    assert_eq!(run.finish().log("scan"), ["units 3 and 17"]);
}

// spec: SIDE-08
#[test]
fn deployment_sidecar_ships_logs() {
    let mut run = start(&seed("flow-meter.yaml"), &[]);
    run.wait_for_log("uplink", "litres,25");
    run.wait_for_log("uplink", "litres,50");
    run.interrupt();
    let ended = run.finish();
    assert!(ended.end("counter") < ended.end("uplink"));
}

// spec: SIDE-08
#[test]
fn job_with_sidecar_completes() {
    let ended = run(&seed("meter-readout.yaml"), &[]);
    assert_eq!(ended.code, Some(SUCCEEDED), "{}", ended.stderr);
    assert_eq!(ended.phases().last(), Some(&"Succeeded"));
    assert_eq!(ended.terminated("reader")["exitCode"], 0);
}
