//! Seeded histories of two or three bundles on a real agent. `HUSK_SEED` selects other histories.

use std::collections::BTreeSet;

use fastrand::Rng;
use husk_test_support::random;
use husk_test_support::wat::Ending;
use husk_test_support::world::{LOOPBACK_ONLY, World, is_ready};
use serde_json::{Value, json};

use super::model::{Model, Object, Release, SHARED};
use super::{CONFIG, build, husk, listed, object, pods, serving, template};

const BUNDLES: [&str; 3] = ["card", "pump", "valve"];
const KINDS: [&str; 5] = ["Pod", "Deployment", "DaemonSet", "StatefulSet", "CronJob"];
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Good,
    Bad,
    Downgrade,
    Removal,
    /// A release is imported while the agent is down.
    Offline,
    /// The power fails soon after an import.
    Interrupted,
    Restart,
    PowerCut,
    Collection,
}

/// Each round takes all of these steps, in an order of its own.
const ROUND: [Step; 10] = {
    use Step::*;
    [Good, Bad, Bad, Downgrade, Removal, Offline, Interrupted, Restart, PowerCut, Collection]
};

struct History {
    world: World,
    rng: Rng,
    model: Model,
    bundles: &'static [&'static str],
    built: Vec<Release>,
    jobs: usize,
}

#[test]
fn short_history_runs_what_was_shipped() {
    run(random::seed(), 1);
}

#[test]
fn long_histories_run_what_was_shipped() {
    let first = random::seed() * 100;
    std::thread::scope(|scope| (first..first + 4).for_each(|seed| drop(scope.spawn(move || run(seed, 3)))));
}

fn run(seed: u64, rounds: usize) {
    let Some(mut world) = World::isolated(LOOPBACK_ONLY) else { return };
    world.configure(CONFIG);
    world.start();

    let mut rng = Rng::with_seed(seed);
    let bundles = &BUNDLES[..rng.usize(2..=3)];
    let mut history = History { world, rng, model: Model::default(), bundles, built: Vec::new(), jobs: 0 };
    for bundle in bundles {
        let release = history.draw(bundle, Step::Good);
        history.import_and_wait(&release, "");
    }

    for _ in 0..rounds {
        let mut steps = ROUND;
        history.rng.shuffle(&mut steps);
        for step in steps {
            println!("history {seed}: {step:?}");
            history.take(step);
            history.settle();
        }
    }
}

impl History {
    fn take(&mut self, step: Step) {
        let bundle = self.bundles[self.rng.usize(..self.bundles.len())];
        match step {
            Step::Good | Step::Bad => {
                let bundle = if step == Step::Bad { self.proven_bundle().unwrap_or(bundle) } else { bundle };
                let release = self.draw(bundle, step);
                self.import_and_wait(&release, "");
            }
            Step::Downgrade => self.downgrade(bundle),
            Step::Removal => self.remove(bundle),
            Step::Offline | Step::Interrupted => {
                let quality = if self.rng.bool() { Step::Good } else { Step::Bad };
                let release = self.draw(bundle, quality);
                if step == Step::Offline {
                    self.world.kill();
                    self.import(&release, "");
                } else {
                    self.import(&release, "");
                    std::thread::sleep(std::time::Duration::from_millis(self.rng.u64(..4000)));
                    self.world.kill();
                }
                husk(&self.world, "image gc --all").ok();
                self.world.start();
            }
            Step::Restart => {
                assert_eq!(self.world.terminate(), Some(0));
                self.world.start();
            }
            Step::PowerCut => {
                self.world.kill();
                self.world.start();
            }
            Step::Collection => drop(husk(&self.world, "image gc --all").ok()),
        }
    }

    /// Returns a bundle that has a committed release.
    fn proven_bundle(&mut self) -> Option<&'static str> {
        self.rng.choice(Vec::from_iter(self.model.proven.keys().copied()))
    }

    /// Builds the next release of a bundle. All bundles use the same names for their images.
    fn draw(&mut self, bundle: &'static str, quality: Step) -> Release {
        let is_first = self.built.iter().all(|release| release.bundle != bundle);
        let mut objects = BTreeSet::new();
        for kind in KINDS {
            if is_first || kind == "Deployment" || self.rng.u8(..5) > 0 {
                objects.insert(Object { kind, name: format!("{bundle}-{}", kind.to_lowercase()) });
            }
        }

        // A bad release needs a predecessor that is known to work, and leaves the claims on the shared pod as they are.
        let shared = Object { kind: "Pod", name: SHARED.into() };
        let proven = self.model.proven.get(bundle).filter(|_| quality == Step::Bad);
        let has_shared = match proven {
            Some(proven) => proven.objects.contains(&shared) && self.model.has_claim(bundle, &shared),
            None => (is_first && bundle != "valve") || self.rng.u8(..3) == 0,
        };
        objects.extend(has_shared.then_some(shared));

        let release = Release { bundle, number: self.built.len(), is_good: proven.is_none(), objects };
        let manifests = Vec::from_iter(release.objects.iter().map(|object| manifest(object, &release)));
        let ending = if release.is_good { Ending::Serves } else { Ending::Crashes };
        build(&self.world, &release.identity(), ending, &manifests, &format!("--version {}.0.0", release.number));

        self.built.push(release.clone());
        release
    }

    /// Imports a release after a dry run, and checks both reports. Returns the exit code.
    fn import(&mut self, release: &Release, flags: &str) -> i32 {
        let command = format!("bundle import {}.tar", release.identity());
        let before = listed(&self.world, release.bundle)["digest"].clone();
        let dry_run = husk(&self.world, &format!("{command} {} --dry-run", flags.replace("--wait", ""))).out;
        assert_eq!(listed(&self.world, release.bundle)["digest"], before, "the dry run has imported it");

        let output = husk(&self.world, &format!("{command} {flags}"));
        println!("{command} {flags}\n{}{}", output.out, output.err.lines().last().unwrap_or_default());
        let expected = self.model.change(release.bundle, Some(release));
        assert_eq!((changes(&dry_run), changes(&output.out)), (expected.clone(), expected.clone()), "{output:?}");

        let has_conflict = expected.iter().any(|line| line.ends_with("not applied"));
        assert_eq!(output.err.contains("warning: conflict: "), has_conflict, "{output:?}");
        assert!(output.code == i32::from(has_conflict) || flags.contains("--wait"), "{output:?}");
        output.code
    }

    fn import_and_wait(&mut self, release: &Release, flags: &str) {
        let code = self.import(release, &format!("{flags} --wait"));
        assert_eq!(code, i32::from(!self.model.can_commit(release.bundle)), "{}", self.world.log());

        // The verdict must be true at the moment at which the command returns.
        if code == 0 {
            self.assert_committed(release.bundle);
        }
    }

    fn downgrade(&mut self, bundle: &'static str) {
        let newest = self.model.installed.get(bundle).map_or(0, |release| release.number);
        let older = self.built.iter().filter(|it| it.bundle == bundle && it.number < newest && it.is_good);
        let Some(release) = self.rng.choice(Vec::from_iter(older.cloned())) else { return };

        let refused = husk(&self.world, &format!("bundle import {}.tar", release.identity()));
        assert!(refused.code == 2 && refused.err.contains("--allow-downgrade"), "{refused:?}");
        self.import_and_wait(&release, "--allow-downgrade");
    }

    fn remove(&mut self, bundle: &'static str) {
        let output = husk(&self.world, &format!("bundle rm {bundle}"));
        assert_eq!(output.code, if self.model.installed.contains_key(bundle) { 0 } else { 2 }, "{output:?}");
        assert_eq!(changes(&output.out), self.model.change(bundle, None));
    }

    /// Waits until the node has the verdicts and the pods that the model demands, and runs each CronJob once.
    fn settle(&mut self) {
        for bundle in Vec::from_iter(self.model.installed.keys().copied()) {
            let can_commit = self.model.can_commit(bundle);
            self.until(&format!("the verdict on {bundle}"), |world| match listed(world, bundle)["state"].as_str() {
                Some("Committed") => can_commit,
                state => !can_commit && state != Some("Progressing"),
            });
            if can_commit {
                self.model.commit(bundle);
            }
        }

        let servers = self.model.servers();
        for (object, release) in &servers {
            let server = release.identity();
            match object.kind {
                "CronJob" => self.run_job(&object.name, &server),
                _ => self
                    .until(&format!("{server} in {}", object.name), |world| serving(world, &object.name) == [&*server]),
            }
        }

        self.until("the end of the removed pods", |world| {
            pods(world).iter().all(|pod| servers.keys().any(|object| pod["metadata"]["labels"]["app"] == object.name))
        });
    }

    fn run_job(&mut self, cron_job: &str, release: &str) {
        self.jobs += 1;
        let name = format!("run-{}", self.jobs);
        let cron_job = self.world.get(&format!("/apis/batch/v1/namespaces/default/cronjobs/{cron_job}"));
        let spec = cron_job.expect("a response").ok()["spec"]["jobTemplate"]["spec"].take();
        assert_eq!(spec["template"]["metadata"]["annotations"]["release"], release);

        self.world.send("POST", JOBS, &json!({"metadata": {"name": name}, "spec": spec})).ok();
        self.until(&name, |world| {
            pods(world)
                .iter()
                .any(|pod| pod["metadata"]["labels"]["job-name"] == name && pod["status"]["phase"] == "Succeeded")
        });
        self.world.send("DELETE", &format!("{JOBS}/{name}"), &json!({"propagationPolicy": "Background"})).ok();
    }

    fn assert_committed(&mut self, bundle: &'static str) {
        for (object, release) in
            self.model.owners().filter(|(it, release)| release.bundle == bundle && it.kind != "CronJob")
        {
            let own = Vec::from_iter(
                pods(&self.world).into_iter().filter(|pod| pod["metadata"]["labels"]["app"] == object.name),
            );
            let is_updated =
                |pod: &Value| is_ready(pod) && pod["metadata"]["annotations"]["release"] == release.identity();
            assert!(!own.is_empty() && own.iter().all(is_updated), "{object:?} is not committed: {own:?}");
        }
        self.model.commit(bundle);
    }

    /// Waits for a condition. At each poll, every container must run the program of its own release.
    fn until(&mut self, what: &str, condition: impl Fn(&World) -> bool) {
        self.world.until(what, |world| {
            let is_met = condition(world);
            pods(world).iter().for_each(|pod| assert_identity(world, pod));
            if !is_met {
                std::thread::sleep(std::time::Duration::from_millis(200));
            }
            is_met.then_some(())
        });
    }
}

fn assert_identity(world: &World, pod: &Value) {
    let name = pod["metadata"]["name"].as_str().expect("a name");
    let release = &pod["metadata"]["annotations"]["release"];
    assert!(!pod["status"].to_string().contains("ErrImage"), "{name} has lost an image: {pod}");

    for container in ["setup", "buffer", "app"] {
        let log = world.container_log(name, container).unwrap_or_default();
        // Another pod may have taken the name meanwhile.
        let is_same_pod = || world.pod(name).is_some_and(|now| now["metadata"]["uid"] == pod["metadata"]["uid"]);
        assert!(
            log.lines().all(|line| release == line) || !is_same_pod(),
            "{container} of {name} from {release} prints {log}"
        );
    }
}

fn manifest(subject: &Object, release: &Release) -> Value {
    let mut template = template(&subject.name);
    template["metadata"]["annotations"]["release"] = release.identity().into();

    // The sidecar makes a graceful stop last long enough for a trial to see it.
    let flush = json!({"preStop": {"sleep": {"seconds": 1}}});
    let sidecar = json!({"name": "buffer", "image": "buffer:1.0", "restartPolicy": "Always", "lifecycle": flush});
    match subject.kind {
        "CronJob" => template["spec"]["containers"][0]["image"] = "./setup.wat".into(),
        _ => template["spec"]["initContainers"] = json!([{"name": "setup", "image": "./setup.wat"}, sidecar]),
    }
    object(subject.kind, &subject.name, template)
}

/// Returns the lines about objects in a command's output, without their notes.
fn changes(output: &str) -> BTreeSet<String> {
    let lines = output.lines().filter(|line| line.starts_with(char::is_uppercase));
    lines.map(|line| line.split(':').next().unwrap_or_default().to_owned()).collect()
}
