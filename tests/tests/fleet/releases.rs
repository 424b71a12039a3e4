//! Good and bad releases of a tiny guest, for the DaemonSet `meter` with a trial and the strategy `OnDelete`.

use std::time::Duration;

use husk_test_support::wat::guest;
use serde_json::{Value, json};

use crate::fleet::plant::{DAEMON_SETS, Device, Plant};

/// Guest code that exits with an error after two seconds, by which time its pod has been ready.
const CRASH: &str = "(i32.store (i32.const 48) (i32.const 1)) (i64.store (i32.const 56) (i64.const 2000000000))
    (drop (call $poll_oneoff (i32.const 32) (i32.const 80) (i32.const 1) (i32.const 24))) (call $exit (i32.const 1))";

/// The mistake in a bad release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    Crash,
    NeverReady,
    TinyMemoryLimit,
    MistypedTag,
    MissingConfigMap,
    MisspeltPeripheral,
    MissingServiceAccount,
    /// This flaw and the next are in the objects of [`Release::with_gateway`].
    WrongPassword,
    WrongMap,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Release {
    pub(crate) number: u64,
    pub(crate) flaw: Option<Flaw>,
}

impl Release {
    /// Builds the image, and pushes it with signatures by these keys.
    pub(crate) fn publish(self, plant: &Plant, keys: &[impl AsRef<str>]) {
        let number = self.number;
        let rest = if self.flaw == Some(Flaw::Crash) { CRASH } else { "(call $sleep)" };
        plant.write("meter.wat", &guest(&format!("(call $say {{release {number}\n}}) {rest}")));

        let image = plant.image(&number.to_string());
        plant.husk(&format!("bundle build --add {image} --image {image}=./meter.wat -o meter-{number}.tar"));
        self.sign(plant, keys);
    }

    /// Adds signatures to the image, and pushes it.
    pub(crate) fn sign(self, plant: &Plant, keys: &[impl AsRef<str>]) {
        for key in keys {
            plant.husk(&format!("bundle sign --key {}.pem meter-{}.tar", key.as_ref(), self.number));
        }
        plant.husk(&format!("bundle push --insecure meter-{}.tar", self.number));
    }

    /// Creates the DaemonSet, or replaces its template.
    pub(crate) fn apply(self, plant: &Plant) {
        let spec = json!({
            "selector": {"matchLabels": {"app": "meter"}},
            "updateStrategy": {"type": "OnDelete"},
            "template": self.template(plant),
        });
        let set = json!({"metadata": {"name": "meter"}, "spec": spec});

        let plane = &plant.fleet.plane;
        let path = format!("{DAEMON_SETS}/meter");
        match plane.request("GET", &path, None).0 {
            404 => plane.create(DAEMON_SETS, &set),
            _ => plane.patch(&path, &set),
        };
    }

    /// Adds the guest to the manifest of the template `fleet`. The topics of its readings start with the release's number.
    pub(crate) fn with_gateway(self, plant: &Plant, manifest: &str, deadline: Duration) -> String {
        let manifest = manifest.replace("\"meter/", &format!("\"{}/", self.number));
        let manifest = match self.flaw {
            Some(Flaw::WrongPassword) => manifest.replace("change-me", "mistyped"),
            Some(Flaw::WrongMap) => manifest.replace("address: 1,", "address: 100,"),
            _ => manifest,
        };

        let mut objects =
            Vec::from_iter(husk_api::written(&manifest, "").expect("valid").into_iter().map(|it| it.json));
        let template = &mut objects.last_mut().expect("a DaemonSet")["spec"]["template"];
        let own = self.template(plant);
        template["spec"]["containers"].as_array_mut().expect("a list").insert(0, own["spec"]["containers"][0].clone());
        for field in ["serviceAccountName", "terminationGracePeriodSeconds"] {
            template["spec"][field] = own["spec"][field].clone();
        }

        let annotations = &mut template["metadata"]["annotations"];
        annotations["husk.dev/trial"] = "10s".into();
        annotations["husk.dev/trial-deadline"] = format!("{}s", deadline.as_secs()).into();
        json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string()
    }

    fn template(self, plant: &Plant) -> Value {
        let number = self.number.to_string();
        let mut account = "default";
        let mut container =
            json!({"name": "meter", "image": plant.image(&number), "env": [{"name": "RELEASE", "value": number}]});

        match self.flaw {
            None | Some(Flaw::Crash | Flaw::WrongPassword | Flaw::WrongMap) => {}
            Some(Flaw::NeverReady) => container["readinessProbe"] = json!({"tcpSocket": {"port": 8080}}),
            Some(Flaw::TinyMemoryLimit) => container["resources"]["limits"]["memory"] = "16m".into(),
            Some(Flaw::MistypedTag) => container["image"] = plant.image("typo").into(),
            Some(Flaw::MissingConfigMap) => container["envFrom"] = json!([{"configMapRef": {"name": "absent"}}]),
            Some(Flaw::MisspeltPeripheral) => container["resources"]["limits"]["serial.husk.dev/rs458"] = 1.into(),
            Some(Flaw::MissingServiceAccount) => account = "absent",
        }

        // The short deadline only saves time. A good release must not depend on the speed of the machine.
        let deadline = if self.flaw.is_some() { "15s" } else { "10m" };
        json!({
            "metadata": {
                "labels": {"app": "meter"},
                "annotations": {"husk.dev/trial": "10s", "husk.dev/trial-deadline": deadline},
            },
            "spec": {
                "runtimeClassName": "husk",
                "serviceAccountName": account,
                "terminationGracePeriodSeconds": 1,
                "tolerations": [{"key": "husk.dev/runtime", "operator": "Exists"}],
                "containers": [container],
            },
        })
    }
}

/// Returns the number of a pod's release.
pub(crate) fn release_of(pod: &Value) -> Option<u64> {
    let variables = pod["spec"]["containers"][0]["env"].as_array()?;
    variables.iter().find(|variable| variable["name"] == "RELEASE")?["value"].as_str()?.parse().ok()
}

/// Returns the name of the node for which a DaemonSet's pod has been created.
pub(crate) fn node_of(pod: &Value) -> &str {
    let required = &pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0].as_str().expect("the name of a node")
}

/// Returns the releases that are ready on the device itself.
pub(crate) fn running_releases(device: &Device) -> Vec<u64> {
    device.running().iter().filter_map(release_of).collect()
}
