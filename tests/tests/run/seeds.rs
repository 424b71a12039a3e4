//! The example manifests from the project's requirements (`tests/manifests`) run unmodified, if they need only a shell.

use husk_test_support::husk::{FAILED, SUCCEEDED, TIMED_OUT, output, run, seed, start};

#[test]
fn the_command_line_job_greets_and_sleeps() {
    let mut run = start(&seed("hello-job.yaml"), &[]);
    run.wait_for_log("hello", "Hello, Kubernetes!");
    run.interrupt();
    let ended = run.finish();
    assert_eq!(ended.terminated("hello")["exitCode"], 143);
}

#[test]
fn the_data_processor_succeeds() {
    let ended = run(&seed("data-processor.yaml"), &[]);
    assert_eq!(ended.code, Some(SUCCEEDED), "{}", ended.stderr);
    assert_eq!(ended.log("processor"), ["Processing data..."]);
}

// spec: PHASE-05
#[test]
fn the_migration_task_fails_and_is_not_restarted() {
    let ended = run(&seed("migration-task.yaml"), &[]);
    assert_eq!(ended.code, Some(FAILED), "{}", ended.stderr);
    assert_eq!(ended.log("migrate"), ["Running migration..."]);
    assert_eq!(ended.container("migrate")["restartCount"], 0);
    assert_eq!(ended.phases().last(), Some(&"Failed"));
}

#[test]
fn on_failure_pod_does_not_restart_try_once_container() {
    let mut run = start(&seed("on-failure-pod.yaml"), &[]);
    let status = run.wait_for(|o| {
        let all = o["status"]["containerStatuses"].as_array();
        all.into_iter()
            .flatten()
            .any(|c| c["name"] == "try-once-container" && c["state"]["terminated"]["exitCode"] == 1)
    });
    assert_eq!(status["status"]["phase"], "Running");
    run.interrupt();
    let ended = run.finish();
    assert_eq!(ended.container("try-once-container")["restartCount"], 0);
    assert_eq!(ended.log("on-failure-container"), ["Keep restarting"]);
}

// spec: INIT-02
// spec: PHASE-07
#[test]
fn pod_fails_with_try_once_init_container() {
    let ended = run(&seed("fail-pod-if-init-fails.yaml"), &[]);
    assert_eq!(ended.code, Some(FAILED), "{}", ended.stderr);
    assert_eq!(ended.phases(), ["Pending", "Failed"]);
    assert_eq!(ended.terminated("init-once")["exitCode"], 1);
    assert!(!ended.reasons("main-container").contains(&"Started"));
}

#[test]
fn restart_on_exit_codes_runs_until_timeout() {
    let ended = run(&seed("restart-on-exit-codes.yaml"), &["--timeout", "3s"]);
    assert_eq!(ended.code, Some(TIMED_OUT), "{}", ended.stderr);
    assert!(ended.reasons("restart-on-exit-codes").contains(&"Started"));
}

#[test]
fn ml_worker_is_accepted_with_spelling_warning() {
    let checked = output(&["check", &seed("ml-worker.yaml").display().to_string()]);
    assert!(checked.status.success());
    let stderr = String::from_utf8_lossy(&checked.stderr);
    assert!(stderr.contains("warning") && stderr.contains("onExit"), "{stderr}");
    let mut run = start(&seed("ml-worker.yaml"), &[]);
    run.wait_for_log("main-application", "Application is running");
    run.interrupt();
    assert_eq!(run.finish().log("setup-environment"), ["Setting up environment"]);
}

// spec: SIDE-08
#[test]
fn deployment_sidecar_ships_logs() {
    let mut run = start(&seed("deployment-sidecar.yaml"), &[]);
    run.wait_for_log("logshipper", "logging");
    run.wait_for_log("logshipper", "logging");
    run.interrupt();
    let ended = run.finish();
    assert!(ended.end("myapp") < ended.end("logshipper"));
}

// spec: SIDE-08
#[test]
fn job_with_sidecar_completes() {
    let ended = run(&seed("job-sidecar.yaml"), &[]);
    assert_eq!(ended.code, Some(SUCCEEDED), "{}", ended.stderr);
    assert_eq!(ended.phases().last(), Some(&"Succeeded"));
    assert_eq!(ended.terminated("myjob")["exitCode"], 0);
}
