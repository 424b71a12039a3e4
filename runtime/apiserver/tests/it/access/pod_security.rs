//! The Pod Security labels of namespaces.

use serde_json::{Value, json};

use super::DEFAULT;
use crate::it::client::{Client, MERGE, Reply};
use crate::it::server::{Server, pod};

async fn label(client: &Client, mode: &str, value: &str) -> Reply {
    let labels = json!({format!("pod-security.kubernetes.io/{mode}"): value});
    client.patch(DEFAULT, MERGE, &json!({"metadata": {"labels": labels}})).await
}

async fn try_pod(client: &Client, pod: &Value) -> Reply {
    client.post(&format!("{DEFAULT}/pods?dryRun=All"), pod).await
}

#[tokio::test]
async fn baseline_rejects_access_to_the_host() {
    let server = Server::start().await;
    let client = server.client();
    label(&client, "enforce", "baseline").await.ok();
    let mut web = pod("web");
    try_pod(&client, &web).await.ok();
    web["spec"]["hostNetwork"] = true.into();
    web["spec"]["volumes"] = json!([{"name": "root", "hostPath": {"path": "/"}}]);
    web["spec"]["securityContext"] = json!({
        "sysctls": [{"name": "kernel.msgmax", "value": "1"}], "seccompProfile": {"type": "Unconfined"},
        "seLinuxOptions": {"type": "spc_t", "user": "u"}, "appArmorProfile": {"type": "Unconfined"},
    });
    let container = &mut web["spec"]["containers"][0];
    container["ports"] = json!([{"containerPort": 80}]);
    container["livenessProbe"] = json!({"tcpSocket": {"host": "localhost", "port": 80}});
    container["securityContext"] = json!({"privileged": true, "capabilities": {"add": ["CHOWN", "SYS_ADMIN"]}});
    let expected = [
        r#"pods "web" is forbidden: violates PodSecurity "baseline:latest": forbidden AppArmor profile (pod must not set AppArmor profile type to "Unconfined")"#,
        r#"non-default capabilities (container "main" must not include "SYS_ADMIN" in securityContext.capabilities.add)"#,
        r#"host namespaces (hostNetwork=true), hostPath volumes (volume "root"), hostPort (container "main" uses hostPort 80)"#,
        r#"probe or lifecycle host (container "main" uses probe or lifecycle host "localhost")"#,
        r#"privileged (container "main" must not set securityContext.privileged=true)"#,
        r#"seLinuxOptions (pod set forbidden securityContext.seLinuxOptions: type "spc_t"; user may not be set)"#,
        r#"seccompProfile (pod must not set securityContext.seccompProfile.type to "Unconfined")"#,
        "forbidden sysctls (kernel.msgmax)",
    ];
    assert_eq!(try_pod(&client, &web).await.error(), (403, "Forbidden".into(), expected.join(", ")));
    server.shut_down().await;
}

#[tokio::test]
async fn baseline_rejects_image_paths() {
    let server = Server::start().await;
    let client = server.client();
    label(&client, "enforce", "baseline").await.ok();
    for name in [".", "/var/lib/husk", "app/../volumes", "pods/app.wasm"] {
        let (mut in_container, mut in_volume) = (pod("web"), pod("web"));
        in_container["spec"]["containers"][0]["image"] = name.into();
        in_volume["spec"]["volumes"] = json!([{"name": "data", "image": {"reference": name}}]);
        for web in [in_container, in_volume] {
            let message = try_pod(&client, &web).await.error().2;
            assert!(message.ends_with(&format!("image paths (image {name:?})")), "{message}");
        }
    }
    server.shut_down().await;
}

#[tokio::test]
async fn restricted_warns_or_rejects() {
    let server = Server::start().await;
    let client = server.client();
    let expected = [
        r#"PodSecurity "restricted:latest": allowPrivilegeEscalation != false (container "main" must set securityContext.allowPrivilegeEscalation=false)"#,
        r#"unrestricted capabilities (container "main" must set securityContext.capabilities.drop=["ALL"])"#,
        r#"runAsNonRoot != true (pod or container "main" must set securityContext.runAsNonRoot=true)"#,
        r#"seccompProfile (pod or container "main" must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost")"#,
    ]
    .join(", ");
    label(&client, "warn", "restricted").await.ok();
    let mut web = pod("web");
    assert_eq!(try_pod(&client, &web).await.warnings(), [format!("299 - {:?}", format!("would violate {expected}"))]);
    label(&client, "enforce", "restricted").await.ok();
    assert_eq!(try_pod(&client, &web).await.error().2, format!("pods \"web\" is forbidden: violates {expected}"));
    web["spec"]["securityContext"] = json!({"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}});
    web["spec"]["containers"][0]["securityContext"] = json!({"allowPrivilegeEscalation": false});
    assert_eq!(try_pod(&client, &web).await.code, 403);
    // Dropping all capabilities became a requirement in 1.22.
    label(&client, "enforce-version", "v1.21").await.ok();
    try_pod(&client, &web).await.ok();
    server.shut_down().await;
}

#[tokio::test]
async fn new_level_spares_existing_pods() {
    let server = Server::start().await;
    let client = server.client();
    for name in ["a", "b"] {
        client.post(&format!("{DEFAULT}/pods"), &pod(name)).await.ok();
    }
    let warnings = label(&client, "enforce", "restricted").await.warnings();
    assert!(warnings[0].contains("violate the new PodSecurity enforce level"), "{warnings:?}");
    assert!(warnings[1].contains("a (and 1 other pod): allowPrivilegeEscalation != false, "), "{warnings:?}");
    let path = format!("{DEFAULT}/pods/a");
    client.patch(&path, MERGE, &json!({"metadata": {"labels": {"x": "y"}}})).await.ok();
    let debug = json!({"spec": {"ephemeralContainers": [{"name": "debug", "image": "shell"}]}});
    assert_eq!(client.patch(&format!("{path}/ephemeralcontainers"), MERGE, &debug).await.code, 403);
    server.shut_down().await;
}

#[tokio::test]
async fn invalid_labels_are_rejected() {
    let server = Server::start().await;
    let expected = "Namespace \"default\" is invalid: metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: \
                    \"strict\": must be one of privileged, baseline, restricted";
    assert_eq!(label(&server.client(), "enforce", "strict").await.error().2, expected);
    assert_eq!(label(&server.client(), "audit-version", "1.30").await.code, 422);
    server.shut_down().await;
}

#[tokio::test]
async fn violating_templates_are_accepted_with_a_warning() {
    let server = Server::start().await;
    let client = server.client();
    label(&client, "enforce", "baseline").await.ok();
    let spec =
        json!({"hostNetwork": true, "restartPolicy": "Never", "containers": [{"name": "main", "image": "shell"}]});
    let job = json!({"template": {"spec": spec}});
    let cron_job = json!({"schedule": "@daily", "jobTemplate": {"spec": job}});
    for (kind, plural, spec) in [("Job", "jobs", job), ("CronJob", "cronjobs", cron_job)] {
        let object = json!({"apiVersion": "batch/v1", "kind": kind, "metadata": {"name": "a"}, "spec": spec});
        let created = client.post(&format!("/apis/batch/v1/namespaces/default/{plural}"), &object).await;
        let expected = r#"would violate PodSecurity \"baseline:latest\": host namespaces (hostNetwork=true)"#;
        assert!(created.code == 201 && created.warnings().concat().contains(expected), "{created:?}");
    }
    server.shut_down().await;
}
