//! Sends SIGKILL at random times while clients read and write. Every response that a client received must remain true.
//!
//! `HUSK_KILLS` sets the number of kills (default 20). `HUSK_SEED` selects other requests and delays.

use std::collections::BTreeMap;
use std::path::Path;
use std::thread;
use std::time::Duration;

use husk_test_support::client::send_request;
use husk_test_support::random;
use husk_test_support::world::{LOOPBACK_ONLY, World, is_ready, shell};
use serde_json::{Value, json};

const DEFAULT_KILLS: usize = 20;
/// Number of concurrent writers. Each uses its own object names.
const CLIENTS: usize = 3;
/// Number of pod names, and of ConfigMap names, per client.
const NAMES: usize = 5;
/// Maximum time in milliseconds until the agent is killed. The next constant applies to kills during startup.
const MAX_UPTIME_MS: u64 = 800;
const MAX_STARTUP_MS: u64 = 150;

/// A reproducible random number generator (SplitMix64).
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn wait(&mut self, milliseconds: u64) {
        thread::sleep(Duration::from_millis(self.below(milliseconds)));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Pod,
    ConfigMap,
}

/// State of an object according to the responses that a client received. A mark is the sequence number of the last
/// write, which the client stores in the object.
#[derive(Clone, Debug, PartialEq)]
enum ExpectedState {
    Absent,
    Present { uid: Value, mark: Value },
    Terminating { uid: Value },
}

#[derive(Clone, Debug, PartialEq)]
enum Request {
    Create { mark: Value },
    Change { mark: Value },
    Delete,
    Get,
}

/// A client that writes until the agent is killed.
struct Client {
    rng: Rng,
    objects: BTreeMap<(Kind, String), ExpectedState>,
    /// The request that received no response. It may or may not have taken effect.
    in_flight: Option<((Kind, String), Request)>,
    requests: u64,
}

impl Kind {
    fn path(self, name: &str) -> String {
        let resource = if self == Self::Pod { "pods" } else { "configmaps" };
        format!("/api/v1/namespaces/default/{resource}/{name}").trim_end_matches('/').to_owned()
    }

    /// Returns the patch that sets an object's mark, which identifies the last write.
    fn mark_patch(self, mark: &Value) -> Value {
        match self {
            Self::Pod => json!({"metadata": {"labels": {"mark": mark}}}),
            Self::ConfigMap => json!({"data": {"mark": mark}}),
        }
    }

    fn object(self, name: &str, mark: &Value) -> Value {
        let mut object = self.mark_patch(mark);
        (object["apiVersion"], object["kind"]) = ("v1".into(), format!("{self:?}").into());
        object["metadata"]["name"] = name.into();
        if self == Self::Pod {
            object["spec"] = spec(name);
        }
        object
    }

    fn expected_state_of(self, object: &Value) -> ExpectedState {
        let uid = object["metadata"]["uid"].clone();
        let mark = match self {
            Self::Pod => &object["metadata"]["labels"]["mark"],
            Self::ConfigMap => &object["data"]["mark"],
        };
        match &object["metadata"]["deletionTimestamp"] {
            Value::Null => ExpectedState::Present { uid, mark: mark.clone() },
            _ => ExpectedState::Terminating { uid },
        }
    }
}

/// Returns a pod spec with an init container. Depending on the name, the app container crashes, ignores SIGTERM or
/// sleeps.
fn spec(name: &str) -> Value {
    let mut spec = match name.as_bytes().last() {
        Some(b'0') => shell("sleep 0.2; exit 1"),
        Some(b'1') => shell("trap '' TERM; while true; do sleep 1; done"),
        _ => shell("sleep 100000"),
    };
    spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    spec["initContainers"] = json!([{
        "name": "setup", "image": "busybox", "command": ["sh", "-c", "echo done >> /data/count"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }]);
    spec
}

impl Client {
    fn new(number: usize, rng: Rng) -> Self {
        let names =
            |kind, letter| (0..NAMES).map(move |n| ((kind, format!("{letter}{number}-{n}")), ExpectedState::Absent));
        let objects = names(Kind::Pod, 'p').chain(names(Kind::ConfigMap, 'c')).collect();
        Self { rng, objects, in_flight: None, requests: 0 }
    }

    fn write(&mut self, socket: &Path) {
        while self.request(socket).is_some() {}
    }

    /// Sends one request. Returns `None` if no response arrived.
    fn request(&mut self, socket: &Path) -> Option<()> {
        let index = usize::try_from(self.rng.below(2 * NAMES as u64)).expect("it fits");
        let ((kind, name), expected) = self.objects.iter().nth(index).expect("a name");
        let (key, kind, path) = ((*kind, name.clone()), *kind, kind.path(name));
        self.requests += 1;
        let mark = Value::from(self.requests.to_string());
        let request = match expected {
            ExpectedState::Absent => Request::Create { mark },
            ExpectedState::Present { .. } if self.rng.below(4) == 0 => Request::Delete,
            ExpectedState::Present { .. } => Request::Change { mark },
            ExpectedState::Terminating { .. } => Request::Get,
        };
        self.in_flight = Some((key.clone(), request.clone()));
        let response = match &request {
            Request::Create { mark } => send_request(socket, "POST", &kind.path(""), Some(&kind.object(&key.1, mark))),
            Request::Change { mark } => send_request(socket, "PATCH", &path, Some(&kind.mark_patch(mark))),
            Request::Delete => send_request(socket, "DELETE", &path, Some(&json!({}))),
            Request::Get => send_request(socket, "GET", &path, None),
        }?;
        // A truncated response counts as no response.
        let object: Value = serde_json::from_str(&response.body).ok()?;
        let expected = match (response.code, &request) {
            (404, Request::Get) => ExpectedState::Absent,
            (200, Request::Delete) if kind == Kind::ConfigMap => ExpectedState::Absent,
            (200, Request::Delete) => ExpectedState::Terminating { uid: object["metadata"]["uid"].clone() },
            (200 | 201, _) => kind.expected_state_of(&object),
            _ => panic!("{request:?} of {key:?}: {response:?}"),
        };
        self.objects.insert(key, expected);
        self.in_flight = None;
        Some(())
    }

    /// Returns the number of objects that this client expects to exist.
    fn expected_count(&self) -> usize {
        self.objects.values().filter(|known| **known != ExpectedState::Absent).count()
    }

    /// Compares the expected state with the actual objects, then adopts the actual state.
    fn compare(&mut self, actual: &BTreeMap<(Kind, String), Value>) {
        let in_flight = self.in_flight.take();
        for (key, expected) in &mut self.objects {
            let request = in_flight.as_ref().filter(|(of, _)| of == key).map(|(_, request)| request);
            let observed = actual.get(key).map_or(ExpectedState::Absent, |object| key.0.expected_state_of(object));
            assert!(
                may_follow(expected, request, &observed),
                "{key:?} was {expected:?}; {request:?} cannot give {observed:?}"
            );
            *expected = observed;
        }
    }
}

/// Returns whether the observed state can result from the expected state and the request that was in flight, if any.
fn may_follow(expected: &ExpectedState, request: Option<&Request>, observed: &ExpectedState) -> bool {
    let was_carried_out = match (expected, request, observed) {
        (ExpectedState::Absent, Some(Request::Create { mark }), ExpectedState::Present { mark: new, .. }) => {
            new == mark
        }
        (
            ExpectedState::Present { uid, .. },
            Some(Request::Change { mark }),
            ExpectedState::Present { uid: same, mark: new },
        ) => (same, new) == (uid, mark),
        (ExpectedState::Present { uid, .. }, Some(Request::Delete), ExpectedState::Terminating { uid: same }) => {
            same == uid
        }
        (ExpectedState::Present { .. }, Some(Request::Delete), ExpectedState::Absent) => true,
        (ExpectedState::Terminating { .. }, _, ExpectedState::Absent) => true,
        _ => false,
    };
    was_carried_out || observed == expected
}

/// Observations of one pod.
struct Observed {
    ip: Value,
    restarts: BTreeMap<String, i64>,
    /// Number of init container runs at the time it was first observed to have completed.
    init_runs: Option<usize>,
}

/// Observations of every pod so far, by UID.
#[derive(Default)]
struct PodObserver(BTreeMap<String, Observed>);

impl PodObserver {
    /// Polls the pods until the agent is killed.
    fn read(&mut self, socket: &Path, data: &Path) {
        while let Some(pods) = list(socket, Kind::Pod) {
            pods.iter().for_each(|pod| self.observe(pod, data));
            thread::sleep(Duration::from_millis(10));
        }
    }

    fn observe(&mut self, pod: &Value, data: &Path) {
        let uid = pod["metadata"]["uid"].as_str().expect("a uid");
        let status = &pod["status"];
        let fresh = Observed { ip: Value::Null, restarts: BTreeMap::new(), init_runs: None };
        let seen = self.0.entry(uid.to_owned()).or_insert(fresh);
        assert!(seen.ip.is_null() || seen.ip == status["podIP"], "IP changed from {}: {pod}", seen.ip);
        seen.ip = status["podIP"].clone();
        let lists = [&status["initContainerStatuses"], &status["containerStatuses"]];
        for container in lists.into_iter().filter_map(Value::as_array).flatten() {
            let name = container["name"].as_str().expect("a name");
            let (count, before) = (container["restartCount"].as_i64().expect("a count"), seen.restarts.get(name));
            assert!(before.is_none_or(|before| *before <= count), "{name} had {before:?} restarts: {pod}");
            seen.restarts.insert(name.to_owned(), count);
        }
        let is_set_up = status["initContainerStatuses"][0]["state"]["terminated"]["exitCode"] == 0;
        assert!(is_set_up || seen.init_runs.is_none() || is_deleting(pod), "init status regressed: {pod}");
        // The volumes of a deleted pod may be gone already.
        let count = std::fs::read_to_string(data.join(format!("pods/{uid}/volumes/data/count")));
        if let (true, Ok(count)) = (is_set_up, count) {
            let count = count.lines().count();
            assert_eq!(*seen.init_runs.get_or_insert(count), count, "init container ran again: {pod}");
        }
    }
}

fn is_deleting(pod: &Value) -> bool {
    !pod["metadata"]["deletionTimestamp"].is_null()
}

fn list(socket: &Path, kind: Kind) -> Option<Vec<Value>> {
    let response = send_request(socket, "GET", &kind.path(""), None)?;
    let list: Value = serde_json::from_str(&response.body).ok()?;
    let items = list["items"].as_array().unwrap_or_else(|| panic!("{response:?}"));
    Some(items.iter().filter(|item| item["metadata"]["name"] != "kube-root-ca.crt").cloned().collect())
}

fn all_objects(socket: &Path) -> BTreeMap<(Kind, String), Value> {
    let objects_of = |kind| list(socket, kind).expect("a response").into_iter().map(move |object| (kind, object));
    let named =
        |(kind, object): (Kind, Value)| ((kind, object["metadata"]["name"].as_str().unwrap().to_owned()), object);
    objects_of(Kind::Pod).chain(objects_of(Kind::ConfigMap)).map(named).collect()
}

fn from_environment(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|error| panic!("{name}={text}: {error}")))
}

// spec: TERM-11, NODE-04
#[test]
fn kills_at_random_moments_lose_nothing() {
    let seed = random::seed();
    let kills = from_environment("HUSK_KILLS").map_or(DEFAULT_KILLS, |kills| usize::try_from(kills).expect("it fits"));
    let mut rng = Rng(seed);
    let Some(mut world) = World::isolated(LOOPBACK_ONLY) else { return };
    world.configure("crashLoopBackOff: {maxContainerRestartPeriod: 1s}\n");
    world.start();
    world.seed_code_cache();
    let (socket, data) = (world.path("husk.sock"), world.data.clone());
    let mut clients: Vec<_> = (0..CLIENTS).map(|n| Client::new(n, Rng(seed + 1 + n as u64))).collect();
    let mut reader = PodObserver::default();
    for kill in 1..=kills {
        if rng.below(4) == 0 {
            world.kill();
            world.launch();
            rng.wait(MAX_STARTUP_MS);
            world.kill();
            world.start();
        }
        thread::scope(|scope| {
            clients.iter_mut().for_each(|client| drop(scope.spawn(|| client.write(&socket))));
            scope.spawn(|| reader.read(&socket, &data));
            rng.wait(MAX_UPTIME_MS);
            world.kill();
        });
        world.start();
        let actual = all_objects(&socket);
        clients.iter_mut().for_each(|client| client.compare(&actual));
        let expected_count: usize = clients.iter().map(Client::expected_count).sum();
        assert_eq!(expected_count, actual.len(), "unexpected objects: {:?}", actual.keys());
        actual.iter().filter(|((kind, _), _)| *kind == Kind::Pod).for_each(|(_, pod)| reader.observe(pod, &data));
        println!("kill {kill}: {} objects are consistent", actual.len());
    }
    // All remaining pods become ready, except those that crash.
    let expected_to_run = |(key, known): (&(Kind, String), &ExpectedState)| {
        let is_to_run = key.0 == Kind::Pod && matches!(known, ExpectedState::Present { .. }) && !key.1.ends_with('0');
        is_to_run.then(|| key.1.clone())
    };
    let names: Vec<String> =
        clients.iter().flat_map(|client| client.objects.iter().filter_map(expected_to_run)).collect();
    for name in names {
        world.pod_until(&name, is_ready);
    }
    assert!(!world.log().contains("corrupt"), "{}", world.log());
    let requests: u64 = clients.iter().map(|client| client.requests).sum();
    println!("{requests} requests, {} pods", reader.0.len());
}
