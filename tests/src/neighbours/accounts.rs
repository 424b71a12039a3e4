//! Neighbours that make the agent work for them, or that need something which another workload could block.

use anyhow::{Result, ensure};
use husk_test_support::world::{is_ready, restarts, shell};
use serde_json::{Value, json};

use super::run::{Node, Run};
use super::workloads::{DONE, LABEL, allocate, once, reader, with_volume};
use super::{Kind, Limits, Neighbour};

/// Number of ticks over which the age of a sample of the metrics does not matter.
const ACCOUNTING_TICKS: u64 = 20;

impl Neighbour {
    /// Returns pods that leave responses unread or leak watches, and the objects that they list.
    pub(super) fn api_clients(self) -> Vec<Value> {
        let object = |api_version: &str, kind: &str, name: String, mut fields: Value| {
            fields["apiVersion"] = api_version.into();
            fields["kind"] = kind.into();
            fields["metadata"] = json!({"name": name, "labels": {LABEL: self.kind.name()}});
            fields
        };
        let binding = json!({
            "roleRef": {"kind": "ClusterRole", "name": "view"},
            "subjects": [{"kind": "ServiceAccount", "name": "default"}],
        });

        let mut objects = vec![object("rbac.authorization.k8s.io/v1", "RoleBinding", "view".into(), binding)];
        for index in 0..8 {
            let data = json!({"data": {"text": "x".repeat(200_000)}});
            objects.push(object("v1", "ConfigMap", format!("large-{index}"), data));
        }

        // Without limits, these pods would be ordinary leaks.
        let limited = Self { limits: Limits::Set, ..self };
        objects.push(limited.deployment(0, 3, looper("api-unread-lists")));
        objects.push(self.deployment(1, 1, looper("api-leaked-watches")));
        objects
    }

    /// Returns pods that repeat a lookup for which no name server is running.
    pub(super) fn lookups(self) -> Vec<Value> {
        let mut pod = looper("lookup");
        pod["dnsPolicy"] = "None".into();
        pod["dnsConfig"] = json!({"nameservers": ["127.0.0.153"]});

        // Only a pod with `hostNetwork` waits for this server. Another's lookups fail at once, and keep the agent busy.
        let busy = self.deployment(1, 1, pod.clone());
        pod["hostNetwork"] = true.into();
        vec![self.deployment(0, 8, pod), busy]
    }

    /// Returns a pod that takes half of the free memory within its request, and one whose compiler needs more than all.
    pub(super) fn compilations(self, image: &str) -> Vec<Value> {
        let mut holder = once(&allocate(24));
        holder["containers"][0]["resources"] = json!({"requests": {"memory": "30Mi"}});

        let costly = json!({"containers": [{"name": "app", "image": image, "imagePullPolicy": "Never"}]});
        vec![Self { limits: Limits::Unset, ..self }.deployment(0, 1, holder), self.deployment(1, 1, costly)]
    }

    /// Returns a pod that listens on its own address, and one that later needs the same ports of the node.
    pub(super) fn ports(self) -> Vec<Value> {
        let listen = "nc -l -p 8081 & tcp=$!; nc -u -l -p 8081 & udp=$!; sleep 2; kill -0 $tcp && kill -0 $udp";
        let mut on_host = once(&format!("sleep 6; {listen}"));
        on_host["hostNetwork"] = true.into();
        vec![self.deployment(0, 1, once(listen)), self.deployment(1, 1, on_host)]
    }

    /// Returns a pod whose calls on a volume pile up, and whose readiness probe reads another file.
    pub(super) fn slow_volume(self, share: Value) -> Vec<Value> {
        let mut pod = with_volume(reader(&["cat", "/volume/file"]), share);
        pod["containers"][0]["readinessProbe"] =
            json!({"exec": {"command": ["cat", "/etc/hosts"]}, "periodSeconds": 1, "timeoutSeconds": 5});
        pod["containers"][0]["command"] =
            shell(&format!("echo {DONE}; sleep 10000"))["containers"][0]["command"].take();
        vec![self.deployment(0, 1, pod)]
    }
}

impl<N: Node> Run<'_, N> {
    /// Checks what a neighbour that has had the node to itself must have got, or must not have caused.
    pub(super) fn check_account(&self, kind: Kind) -> Result<()> {
        let pods = self.list("Pod", &format!("labelSelector={LABEL}%3D{}", kind.name()))?;

        match kind {
            Kind::ApiClients | Kind::Compilations => {
                let path = "/api/v1/events?fieldSelector=reason%3DNodeHasInsufficientMemory";
                let events = &self.get(path)?["items"];
                ensure!(events[0].is_null(), "the node has come under memory pressure: {events}");
            }
            Kind::Ports | Kind::SlowVolume => {
                let harmed = pods.iter().find(|pod| !is_ready(pod) || restarts(pod) > 0);
                ensure!(harmed.is_none(), "a healthy pod has failed: {}", harmed.unwrap_or_default()["status"]);
            }
            Kind::Lookups => {
                let [pods_before, agent_before] = self.cpu_seconds()?;
                self.pass(ACCOUNTING_TICKS)?;
                let [pods, agent] = self.cpu_seconds()?;

                let share = (pods - pods_before) / (agent - agent_before);
                println!("{share:.2} of the agent's CPU time was charged to pods");
                ensure!(share > N::MIN_CHARGED, "only {share:.2} of the agent's CPU time was charged to pods");
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the CPU time that all containers have been charged, and that of the whole agent.
    fn cpu_seconds(&self) -> Result<[f64; 2]> {
        let metrics = self.send("GET", "/metrics", None)?.body;
        Ok(["container_cpu_usage_seconds_total", "process_cpu_seconds_total"].map(|name| {
            let lines = metrics.lines().filter(|line| line.starts_with(name));
            lines.filter_map(|line| line.split(' ').nth(1)?.parse::<f64>().ok()).sum()
        }))
    }
}

fn looper(kind: &str) -> Value {
    json!({"containers": [{"name": "app", "image": "looper", "args": [kind]}]})
}
