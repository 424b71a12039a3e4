//! Applying manifests to an agent: ordering, error reporting, and images next to the manifest.

use std::path::Path;

use husk_test_support::wait::until;

use crate::cli::agent::TestAgent;

fn pod(name: &str, image: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  terminationGracePeriodSeconds: 1\n  containers:\n  - name: app\n    image: {image}\n    command: [sh, -c, sleep 1000]\n"
    )
}

// spec: POD-01
#[test]
fn documents_apply_in_order_and_errors_have_locations() {
    let agent = TestAgent::start();
    let map = |name: &str| format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n");
    let stream = [map("first"), pod("second", "busybox"), map("third")].join("---\n");
    let result = agent.with_input(&["apply", "-f", "-"], &stream).ok();
    assert_eq!(result, "configmap/first created\npod/second created\nconfigmap/third created\n");
    let json = r#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "fourth"}}
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "fifth"}}"#;
    let result = agent.with_input(&["apply", "-f", "-"], json).ok();
    assert_eq!(result, "configmap/fourth created\nconfigmap/fifth created\n");
    // A client-side error prevents the whole stream from being applied. A server-side error does not.
    let broken = [map("sixth"), pod("seventh", "busybox").replace("name: app", "name: App")].join("---\n");
    let err = agent.with_input(&["apply", "-f", "-"], &broken).failed();
    assert!(err.contains("-:11: error: spec.containers[0].name: Invalid value"), "{err}");
    assert_eq!(agent.husk(&["get", "cm", "sixth", "--ignore-not-found"]).ok(), "");
}

// spec: POD-02
#[test]
fn unknown_fields_fail_and_ignored_fields_warn() {
    let agent = TestAgent::start();
    let misspelt = pod("web", "busybox").replace("    image", "    livenesProbe: {}\n    image");
    let err = agent.with_input(&["apply", "-f", "-"], &misspelt).failed();
    let expected = "spec.containers[0].livenesProbe: unknown field; did you mean `livenessProbe`?";
    assert!(err.contains(expected), "{err}");
    let spec = |field: &str| pod("web", "busybox").replace("spec:\n", &format!("spec:\n  {field}\n"));
    let err =
        agent.with_input(&["apply", "-f", "-"], &spec("volumes: [{name: v, nfs: {server: a, path: /b}}]")).failed();
    assert!(err.contains("spec.volumes[0].nfs"), "{err}");
    // Only fields that have no effect anywhere cause a warning, not fields that only an agent honors.
    let result = agent.with_input(&["apply", "-f", "-"], &spec("shareProcessNamespace: true\n  priority: 7"));
    assert_eq!(result.code, 0, "{result:?}");
    assert!(result.err.contains("warning: spec.shareProcessNamespace: it has no effect"), "{}", result.err);
    assert!(!result.err.contains("spec.priority"), "{}", result.err);
}

#[test]
fn image_path_is_relative_to_its_manifest() {
    let agent = TestAgent::start();
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).expect("written");
        path.display().to_string()
    };
    write("own.wat", r#"(module (memory (export "memory") 1) (func (export "_start")))"#);
    let wait_for_success = |name: &str| {
        let wait_args = ["wait", "--for=jsonpath={.status.phase}=Succeeded", &format!("pod/{name}"), "--timeout=180s"];
        agent.husk(&wait_args).ok();
    };
    let manifest = |name: &str, image: &str| {
        let kind = format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  restartPolicy: Never\n");
        format!("{kind}  containers:\n  - name: app\n    image: {image}\n")
    };
    let file = write("web.yaml", &manifest("web", "./own.wat"));
    assert_eq!(agent.husk(&["apply", "-f", &file]).ok(), "pod/web created\n");
    wait_for_success("web");
    assert_eq!(agent.husk(&["apply", "-f", &file]).ok(), "pod/web unchanged\n");
    let image = agent.husk(&["get", "pod", "web", "-o", "jsonpath={.spec.containers[0].image}"]).ok();
    assert!(Path::new(&image).is_absolute() && image.ends_with("/own.wat"), "{image}");
    // The manifest's own path may be relative too.
    write("db.yaml", &manifest("db", "own.wat"));
    let mut create = agent.command(&["create", "-f", "db.yaml"]);
    let output = create.current_dir(directory.path()).output().expect("husk starts");
    assert!(output.status.success(), "{output:?}");
    wait_for_success("db");
    let lost = write("lost.yaml", &manifest("lost", "missing.wasm"));
    let err = agent.husk(&["apply", "-f", &lost]).failed();
    let expected = "lost.yaml:8: error: spec.containers[0].image: ";
    assert!(
        err.contains(expected) && err.contains("does not exist: image paths are relative to the manifest's directory"),
        "{err}"
    );
}

const JOB: &str = "apiVersion: batch/v1\nkind: Job\nmetadata: {generateName: report-}\nspec:\n  template:\n    spec:\n      restartPolicy: Never\n      containers: [{name: app, image: busybox, command: [echo, done]}]\n";

fn workload(kind: &str, spec: &str, container: &str) -> String {
    format!(
        "apiVersion: apps/v1\nkind: {kind}\nmetadata: {{name: web}}\nspec:\n  selector: {{matchLabels: {{a: b}}}}\n  {spec}\n  template:\n    metadata: {{labels: {{a: b}}}}\n    spec:\n      terminationGracePeriodSeconds: 1\n      containers: [{{name: app, image: busybox, {container}}}]\n"
    )
}

/// Starts `husk run`, and returns the names of the first `count` pods that log a line, with that line.
fn first_lines(manifest: &str, count: usize) -> Vec<String> {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("a.yaml");
    std::fs::write(&path, manifest).expect("written");
    let mut run = husk_test_support::husk::start(&path, &[]);
    run.wait_until(|seen| seen.iter().filter(|line| line["type"] == "log").count() >= count);
    run.interrupt();
    let seen = run.finish().seen;
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let logs = seen.iter().filter(|line| line["type"] == "log");
    let mut lines: Vec<_> = logs.map(|line| format!("{} {}", text(&line["pod"]), text(&line["text"]))).collect();
    lines.sort();
    lines
}

#[test]
fn interrupted_job_fails_although_it_exits_with_0() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("job.yaml");
    let job = JOB.replace("[echo, done]", r#"[sh, -c, "trap 'exit 0' TERM; echo up; sleep 1h"]"#);

    for policy in ["Never", "OnFailure"] {
        std::fs::write(&path, job.replace("Never", policy)).expect("written");
        let mut run = husk_test_support::husk::start(&path, &[]);
        run.wait_for_log("app", "up");
        run.interrupt();

        let ended = run.finish();
        assert_eq!(ended.terminated("app")["exitCode"], 0);
        assert_eq!(ended.code, Some(1));
        ended.position(|line| line.to_string().contains("has not finished, so its Job fails"));
    }
}

#[test]
fn invalid_limits_do_not_reject_their_file() {
    let file = [
        "{apiVersion: v1, kind: LimitRange, metadata: {name: r}, spec: {limits: 1}}\n",
        "{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {pods: -1}}}\n",
        JOB,
    ]
    .join("---\n");
    let agent = TestAgent::start();
    let result = agent.with_input(&["check", "-"], &file);
    assert_eq!(result.code, 0, "{result:?}");
    assert_eq!(result.err.matches("is skipped, because it is invalid").count(), 2, "{result:?}");
}

#[test]
fn check_run_apply_and_create_accept_the_same_file() {
    let once = pod("once, namespace: plant", "busybox")
        .replace("sleep 1000]", "echo ran]\n    securityContext: {privileged: true}");
    let once = once.replace("spec:\n", "spec:\n  restartPolicy: Never\n");
    let list = format!("apiVersion: v1\nkind: PodList\nitems:\n- {}\n", once.replace('\n', "\n  "));
    let file = [
        "{apiVersion: v1, kind: Namespace, metadata: {name: plant}}\n",
        "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}}\n",
        &list,
        JOB,
        "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: b}, spec: {minAvailable: 1}}\n",
    ]
    .join("---\n");
    for arguments in [&["check", "-"][..], &["run", "-"], &["apply", "-f", "-"], &["create", "-f", "-"]] {
        let agent = TestAgent::start();
        let result = agent.with_input(arguments, &file);
        assert_eq!(result.code, 0, "{arguments:?}: {result:?}");
        assert!(result.out.contains("report-") && result.out.contains("once"), "{arguments:?}: {result:?}");
        assert!(result.err.contains("-:3: warning: kind: Ingress \"web\" is skipped"), "{arguments:?}: {result:?}");
        assert_eq!(result.err.matches("privileged: it has no effect").count(), 1, "{arguments:?}: {result:?}");
        assert_eq!(result.err.contains("\"b\" has no effect without an agent"), arguments[0] == "run", "{result:?}");
        let outdated = file.replace("policy/v1", "policy/v1beta1");
        let crate::cli::agent::CommandOutput { code, err, .. } = agent.with_input(arguments, &outdated);
        assert_ne!(code, 0, "{arguments:?}");
        assert!(err.contains("error: apiVersion: PodDisruptionBudget of policy/v1beta1 is not supported"), "{err}");
    }
}

#[test]
fn apply_derives_a_generated_name_from_the_content() {
    let agent = TestAgent::start();
    let created = agent.with_input(&["apply", "-f", "-"], JOB).ok();
    assert!(created.starts_with("job.batch/report-"), "{created}");
    assert_eq!(agent.with_input(&["apply", "-f", "-"], JOB).ok(), created.replace("created", "unchanged"));
    assert_ne!(agent.with_input(&["create", "-f", "-"], JOB).ok(), created);
    assert!(agent.with_input(&["delete", "-f", "-"], JOB).ok().ends_with(" deleted\n"));
}

#[test]
fn saved_objects_can_be_created_and_applied() {
    let agent = TestAgent::start();
    let service = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 80}]}}\n";
    let deployment = workload("Deployment", "replicas: 0", "command: [sleep, '1000']");
    agent.apply(
        &[&pod("web", "busybox"), service, &deployment, &JOB.replace("generateName: report-", "name: web")]
            .join("---\n"),
    );
    let names = ["pod/web", "service/web", "deployment/web", "job/web"];
    let saved = names.map(|name| agent.husk(&["get", name, "-o", "yaml"]).ok()).join("---\n");
    assert!(saved.contains("resourceVersion") && saved.contains("status"), "{saved}");
    for verb in ["create", "apply"] {
        agent.with_input(&["delete", "-f", "-"], &saved).ok();
        let created = agent.with_input(&[verb, "-f", "-"], &saved).ok();
        assert_eq!(created.matches("/web created\n").count(), names.len(), "{created}");
    }
}

#[test]
fn client_handles_a_deployment() {
    let agent = TestAgent::start();
    let manifest = workload("Deployment", "replicas: 2\n  strategy: {type: Recreate}", "command: [sleep, '1000']");
    let checked = agent.with_input(&["check", "-"], &manifest);
    assert_eq!((checked.code, &*checked.out, &*checked.err), (0, "default/web is valid\n", ""));
    agent.apply(&manifest);
    agent.husk(&["wait", "--for=condition=Available", "deploy/web", "--timeout=180s"]).ok();
    assert!(agent.husk(&["get", "deploy"]).ok().contains("2/2"));
    assert!(agent.husk(&["describe", "deploy", "web"]).ok().contains("Recreate"));
    agent.husk(&["delete", "deploy", "web"]).ok();
    until("the pods are gone", || agent.husk(&["get", "pods,rs", "-o", "name"]).ok().is_empty().then_some(()));
}

#[test]
fn run_starts_every_replica() {
    let command = "command: [sh, -c, hostname && sleep 1000]";
    assert_eq!(first_lines(&workload("Deployment", "replicas: 1", command), 1), ["web web"]);
    let two = workload("Deployment", "replicas: 2", command);
    let controller = two.replace("apps/v1", "v1").replace("Deployment", "ReplicationController");
    for manifest in [two, controller.replace("{matchLabels: {a: b}}", "{a: b}")] {
        assert_eq!(first_lines(&manifest, 2), ["web-0 web-0", "web-1 web-1"]);
    }
}

#[test]
fn run_gives_each_replica_its_own_claim() {
    let claim = "{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}";
    let spec = format!("replicas: 2\n  ordinals: {{start: 3}}\n  volumeClaimTemplates: [{claim}]");
    let container =
        "command: [sh, -c, 'touch /d/$(hostname) && ls /d && sleep 1000'], volumeMounts: [{name: data, mountPath: /d}]";
    assert_eq!(first_lines(&workload("StatefulSet", &spec, container), 2), ["web-3 web-3", "web-4 web-4"]);
}

#[test]
fn run_reports_that_a_cron_job_needs_an_agent() {
    let pod = "{restartPolicy: Never, containers: [{name: app, image: busybox}]}";
    let spec = format!("{{schedule: '@daily', jobTemplate: {{spec: {{template: {{spec: {pod}}}}}}}}}");
    let manifest = format!("{{apiVersion: batch/v1, kind: CronJob, metadata: {{name: night}}, spec: {spec}}}");
    let ended = husk_test_support::husk::run_text(&manifest, &[]);
    assert_eq!((ended.code, ended.seen.len()), (Some(0), 0), "{}", ended.stderr);
    assert!(ended.stderr.contains("CronJob \"night\" is not run without an agent"), "{}", ended.stderr);
}

#[test]
fn check_warns_about_claims_that_cannot_be_provisioned() {
    let directory = tempfile::tempdir().expect("a directory");
    let warnings = |fields: &str| {
        let spec = format!("{{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}, {fields}}}");
        let claim = format!("{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: c}}, spec: {spec}}}");
        let volumes = format!("volumes: [{{name: v, ephemeral: {{volumeClaimTemplate: {{spec: {spec}}}}}}}]");
        let pod = format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{containers: [{{name: c, image: pause}}], {volumes}}}}}"
        );
        let file = directory.path().join("claims.yaml");
        std::fs::write(&file, format!("---\n{claim}\n---\n{pod}\n")).expect("written");

        let output = husk_test_support::husk::command().arg("check").arg(file).output().expect("husk starts");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };

    for (fields, name, count) in [
        ("volumeMode: Block", "spec.volumeMode", 2),
        ("volumeMode: Filesystem", "spec.volumeMode", 0),
        ("dataSource: {kind: PersistentVolumeClaim, name: other}", "spec.dataSource", 2),
    ] {
        let printed = warnings(fields);
        assert_eq!(printed.matches(name).count(), count, "{printed}");
    }
}
