//! An agent in the test's namespace, and shorthands for the manifests and commands of these tests.

use std::io::Write as _;
use std::ops::{Deref, DerefMut};
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};

use crate::namespace::is_isolated;
use crate::wait::Wait;
use crate::world::{PODS, World};

/// A running agent. Its `resolvConf` is the file `resolv.conf` in its directory, which does not exist at first.
pub struct Site(World);

impl Site {
    /// Starts an agent with these entries of `husk`, or returns `None` in the process that is not isolated.
    pub fn start(settings: &str) -> Option<Self> {
        is_isolated().then(|| Self::start_isolated(settings))
    }

    /// Starts an agent in a process that is already isolated.
    pub fn start_isolated(settings: &str) -> Self {
        let mut world = World::without_agent(&[]);
        world.configure(&format!("resolvConf: {}\nhusk: {{{settings}}}", world.path("resolv.conf").display()));
        world.start();
        world.seed_code_cache();
        Self(world)
    }

    /// Applies a manifest with `husk apply`.
    pub fn apply(&self, manifest: &str) {
        let mut command = self.husk(&["apply", "-f", "-"]);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("starts");
        child.stdin.take().expect("piped").write_all(manifest.as_bytes()).expect("written");
        let output = child.wait_with_output().expect("it ends");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && stderr.is_empty(), "{stderr}\n{manifest}");
    }

    /// Applies a pod and waits until it is ready. Returns its address.
    pub fn run(&mut self, name: &str, manifest: &str) -> String {
        self.apply(manifest);
        self.wait_until_running(name)["status"]["podIP"].as_str().expect("an address").to_owned()
    }

    /// Starts an idle pod for [`sh`](Self::sh), with additional fields of its spec. Returns its address.
    pub fn client(&mut self, name: &str, spec: &str) -> String {
        self.run(name, &pod(name, name, spec, "image: busybox, command: [sleep, '100000']"))
    }

    /// Runs a script in a pod. Returns its output, or the same as an error if it fails.
    pub fn sh(&self, pod: &str, script: &str) -> Result<String, String> {
        let (namespace, pod) = pod.split_once('/').unwrap_or(("default", pod));
        let output =
            self.husk(&["exec", "-n", namespace, pod, "--", "sh", "-c", script]).output().expect("husk starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Asserts that a script fails with this text in its output.
    #[track_caller]
    pub fn fails(&self, pod: &str, script: &str, text: &str) {
        let result = self.sh(pod, script);
        assert!(result.as_ref().is_err_and(|output| output.contains(text)), "{script}: {result:?}");
    }

    /// Repeats a script until it succeeds or fails with this text in its output.
    pub fn until_output(&mut self, pod: &str, script: &str, text: &str) {
        let mut last = Err(String::new());
        let found = Wait::DEFAULT.interval(Duration::from_millis(100)).try_until(|| {
            last = self.sh(pod, script);
            last.as_ref().unwrap_or_else(|output| output).contains(text).then_some(())
        });
        assert!(found.is_some(), "{script}: expected {text:?}, got {last:?}\n{}", self.log());
    }

    /// Waits until a container's log contains the text.
    pub fn until_logged(&mut self, pod: &str, text: &str) -> String {
        self.until(text, |world| world.container_log(pod, "app").filter(|log| log.contains(text)))
    }

    /// Sets the readiness gate of a [`gated_server`], and waits until the pod's readiness has followed.
    pub fn set_ready(&mut self, pod: &str, is_ready: bool) {
        let condition = json!({"type": "example.com/open", "status": if is_ready { "True" } else { "False" }});
        self.send("PATCH", &format!("{PODS}/{pod}/status"), &json!({"status": {"conditions": [condition]}})).ok();
        let has_followed = |pod: &Value| {
            let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
            conditions.any(|each| each["type"] == "Ready" && each["status"] == condition["status"])
        };
        self.pod_until(pod, has_followed);
    }

    /// Returns the value of the series with this name and these labels.
    pub fn metric(&self, series: &str) -> u64 {
        let text = self.get("/metrics").expect("a response").body;
        let value = text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
        value.unwrap_or_else(|| panic!("no {series} in {text}"))
    }

    /// Returns the object at an API path, which must exist.
    pub fn object(&self, path: &str) -> Value {
        self.get(path).expect("a response").ok()
    }
}

impl Deref for Site {
    type Target = World;

    fn deref(&self) -> &World {
        &self.0
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut World {
        &mut self.0
    }
}

/// Returns a pod with the label `app`, additional fields of its spec, and the fields of its container `app`.
pub fn pod(name: &str, app: &str, spec: &str, container: &str) -> String {
    let spec = if spec.is_empty() { String::new() } else { format!("{spec}, ") };
    format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, labels: {{app: {app}}}}}, \
         spec: {{{spec}containers: [{{name: app, {container}}}]}}}}\n"
    )
}

/// Returns a pod whose web server responds with the pod's name, on the port `http`.
pub fn named_server(name: &str, app: &str, spec: &str, port: u16) -> String {
    let page =
        format!("---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}, data: {{index.html: {name}}}}}\n");
    let volume = format!("volumes: [{{name: page, configMap: {{name: {name}}}}}]");
    let container = format!(
        "image: nginx, args: ['--port={port}'], ports: [{{name: http, containerPort: {port}}}], \
         volumeMounts: [{{name: page, mountPath: /usr/share/nginx/html}}], \
         readinessProbe: {{tcpSocket: {{port: http}}, periodSeconds: 1, timeoutSeconds: 60}}, lifecycle: {{preStop: {{sleep: {{seconds: 600}}}}}}"
    );
    let spec = [spec, "terminationGracePeriodSeconds: 600", &volume].join(", ");
    page + &pod(name, app, spec.trim_start_matches(", "), &container)
}

/// Returns a [`named_server`] that is ready only after [`Site::set_ready`].
pub fn gated_server(name: &str, app: &str, port: u16) -> String {
    let spec = format!("hostname: {name}, subdomain: peers, readinessGates: [{{conditionType: example.com/open}}]");
    named_server(name, app, &spec, port)
}

/// Returns a Service with the fields of its spec.
pub fn service(name: &str, spec: &str) -> String {
    format!("---\n{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n")
}

/// Returns a NetworkPolicy with the fields of its spec.
pub fn policy(name: &str, spec: &str) -> String {
    format!(
        "---\n{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n"
    )
}
