//! Counts the transactions of the controllers on a real store. The test takes the place of their loop and of the kubelet,
//! so no count depends on timing.

use husk_apiserver::{NodeInfo, Objects, PODS};
use husk_controllers::Kind;
use husk_node::host::clock::Clock;
use husk_store::{Opened, Options};

use super::*;
use crate::state::boot::boot;
use crate::state::storage::StoreStorage;
use crate::state::wear;

const DEPLOYMENT: Kind = Kind { api_version: "apps/v1", name: "Deployment" };

struct Fixture {
    workloads: Workloads,
    watches: Watches,
    objects: Objects,
    store: Arc<Store>,
    _dir: tempfile::TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (sender, version) = tokio::sync::watch::channel(0);
        let on_change = Box::new(move |version| sender.send_modify(|known| *known = version));
        let options = Options { on_change, ..Options::new(boot()) };
        let Opened { store, now, .. } = Store::open(&dir.path().join("state.redb"), options).unwrap();

        let store = Arc::new(store);
        let clock = Clock::starting_at(now);
        let wear = Wear::new(wear::budget(None, 0), &store, clock);
        let storage = StoreStorage::new(store.clone(), clock, version, Arc::default(), wear.clone());
        let objects = Objects::new(Arc::new(storage)).with("events", Arc::new(husk_apiserver::Memory::default()));

        let info = NodeInfo { node_name: "node".into(), agent_version: "0".into(), gates: Default::default() };
        let registry = Registry::new(objects.clone(), info);
        registry.create_default_namespaces().await.unwrap();

        let changes = tokio::sync::watch::channel(0).1;
        let preparer =
            crate::trials::Preparer::new(Arc::new(|_, _| unreachable!("no hand-over")), Default::default(), changes);
        let mut workloads = Workloads::new(registry, store.clone(), wear, "node".into(), preparer);
        let mut watches = Watches::new(objects.clone());
        workloads.start(&mut watches).await.unwrap();
        Self { workloads, watches, objects, store, _dir: dir }
    }

    async fn write_as_client(&self, write: Write) -> Value {
        writes::perform(&self.workloads.registry, &write).await.unwrap().to_value()
    }

    async fn pods(&self) -> Vec<Object> {
        self.objects.read_all(&PODS.scope(None)).await.unwrap()
    }

    /// Runs the controllers until they are idle, and returns their timeout.
    async fn pass(&mut self) -> Option<std::time::Duration> {
        let before = self.store.ended_transactions();
        for _ in 0..1000 {
            self.watches.drain(&mut self.workloads).await.unwrap();
            if let Next::Wait(timeout) = self.workloads.reconcile(&mut self.watches).await.unwrap() {
                assert!(self.store.ended_transactions() - before <= 1, "a pass is one commit");
                assert_eq!(self.store.next_wake(), None, "the pass is durable");
                return timeout;
            }
        }
        panic!("the controllers do not become idle");
    }

    /// Starts all new pods and removes all deleted ones after each pass, until there are none of either.
    async fn settle(&mut self) {
        let ready = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}).to_string();
        for _ in 0..10 {
            let timeout = self.pass().await;
            let mut pods = self.pods().await;
            pods.retain(|pod| pod.is_terminating() || pod.phase() != "Running");
            if pods.is_empty() {
                return assert_eq!(timeout, None, "idle controllers have no timer");
            }

            for pod in pods {
                let key = PODS.key(pod.namespace(), pod.name());
                if pod.is_terminating() {
                    self.objects.end(&key, pod.uid()).await.unwrap();
                } else {
                    self.objects.update_status(&key, &mut |_| Some(ready.clone().into())).await.unwrap();
                }
            }
        }
        panic!("the pods do not settle");
    }
}

#[tokio::test]
async fn rollout_commits_once_per_pass() {
    let mut fixture = Fixture::new().await;
    let labels = json!({"app": "web"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "a", "image": "pause"}]}});
    let spec = json!({"replicas": 10, "selector": {"matchLabels": labels}, "template": template});
    let object = json!({"metadata": {"namespace": "default", "name": "web"}, "spec": spec});
    let created = fixture.write_as_client(Write::Create { kind: DEPLOYMENT, object }).await;
    fixture.settle().await;

    let before = fixture.store.ended_transactions();
    let patch = json!({"spec": {"template": {"metadata": {"labels": {"version": "2"}}}}});
    fixture.write_as_client(Write::Patch { target: Target::from_json(DEPLOYMENT, &created), patch }).await;
    fixture.settle().await;

    let pods = fixture.pods().await;
    assert_eq!(pods.iter().map(|pod| pod.labels().get("version")).collect::<Vec<_>>(), [Some("2"); 10]);
    // The client's write, three passes, and one removal for each old pod.
    assert_eq!(fixture.store.ended_transactions() - before, 1 + 3 + 10);
}
