//! `enroll.sh` of the template `fleet`, which must never replace credentials that work with ones that do not.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, UNIX_EPOCH};
use std::{env, fs, iter};

use husk_control_plane::{Options, wait_for};
use husk_test_support::husk::root;

use crate::fleet::plant::{Device, Plant};
use crate::fleet::site::Site;

const NODE: &str = "pump-1";
const FILES: [&str; 3] = ["ca.crt", "tls.crt", "tls.key"];
const ORIGINAL: &str = "ca.crt pump-1.crt pump-1.key";
const RENEWED: &str = "ca.crt renewed.crt renewed.key";

/// A node that has the files [`ORIGINAL`] as plain files, and no gateway yet.
struct Bench {
    device: Device,
    site: Site,
    plant: Plant,
}

impl Bench {
    fn start() -> Option<Self> {
        let plant = Plant::start(Options::default())?;
        let site = Site::start(&plant, &[NODE, "renewed"])?;
        let device = site.add_gateway(&plant, NODE);
        plant.wait_for_node(NODE);

        let authority = plant.fleet.plane.authority();
        let past = UNIX_EPOCH..UNIX_EPOCH + Duration::from_secs(1);
        for (name, validity) in [("foreign", None), ("expired", Some(past))] {
            let issued = authority.issue(NODE, &[], validity);
            fs::write(site.dir.join(format!("{name}.crt")), issued.certificate).expect("written");
            fs::write(site.dir.join(format!("{name}.key")), issued.key).expect("written");
        }
        Some(Self { device, site, plant })
    }

    fn deploy(&self) {
        self.plant.roll_out(&self.site.manifest.replace("trial: 60s", "trial: 3s"), "", 0, &["1 of 1 done"]);
    }

    /// Runs the script with these variables and files, and checks its exit code and a part of its output.
    #[track_caller]
    fn enroll(&self, variables: &[(&str, &str)], files: &str, code: i32, expected: &str) {
        let kubectl = self.plant.fleet.plane.kubectl();
        let tools = Path::new(kubectl.get_program()).parent().expect("a directory").to_owned();
        let path = env::var_os("PATH").expect("set");

        let mut script = Command::new("sh");
        script.current_dir(&self.site.dir).args(["enroll.sh", NODE]).args(files.split(' '));
        script.env("PATH", env::join_paths(iter::once(tools).chain(env::split_paths(&path))).expect("valid"));
        script.envs(kubectl.get_envs().filter_map(|(name, value)| Some((name, value?)))).envs(variables.to_vec());

        let Output { status, stdout, stderr } = script.output().expect("sh starts");
        let output = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        assert!(status.code() == Some(code) && output.contains(expected), "{files}: {status}: {output}");
    }

    fn tls(&self) -> PathBuf {
        self.device.host.as_ref().expect("own volumes").join("volumes/meter/tls")
    }

    /// Returns whether the node has these files of the project.
    fn has(&self, files: &str) -> bool {
        let stored = FILES.map(|file| fs::read(self.tls().join(file)).ok());
        files.split(' ').map(|file| fs::read(self.site.dir.join(file)).ok()).eq(stored)
    }

    fn secrets(&self) -> String {
        self.plant.fleet.kubectl().ok(&["get", "secrets", "-o", "name"])
    }
}

#[test]
fn only_proved_credentials_replace_working_ones() {
    let Some(mut bench) = Bench::start() else { return };
    bench.deploy();

    for (files, cause) in [
        ("ca.crt renewed.crt pump-1.key", "is not the key of renewed.crt"),
        ("ca.crt expired.crt expired.key", "has expired"),
        ("ca.crt foreign.crt foreign.key", "closed the connection"),
        ("foreign.crt renewed.crt renewed.key", "TLS handshake"),
    ] {
        bench.enroll(&[], files, 1, cause);
        assert!(bench.has(ORIGINAL), "{files}");
    }

    bench.enroll(&[], RENEWED, 0, "(proved with broker.example.com:8883)");
    assert!(bench.has(RENEWED));
    assert!(!bench.secrets().contains("enroll"), "the key has left the cluster");

    let log = fs::read_to_string(bench.site.dir.join("broker.log")).expect("readable");
    assert_eq!(log.matches(" as pump-1 (").count(), 1, "the bridge has kept its connection: {log}");

    bench.site.stop_broker();
    bench.site.start_broker();
    bench.site.next_reading(NODE);

    // Without the DaemonSet, the broker is unknown, although the files may be in use.
    bench.plant.fleet.kubectl().ok(&["delete", "daemonset/meter", "--cascade=orphan"]);
    bench.enroll(&[], ORIGINAL, 1, "ENROLL_PROOF=none");
    assert!(bench.has(RENEWED));
    bench.enroll(&[("ENROLL_PROOF", "none")], ORIGINAL, 0, "not proved");
    assert!(bench.has(ORIGINAL));
}

#[test]
fn renewal_waits_for_the_broker_and_the_node() {
    let Some(mut bench) = Bench::start() else { return };
    bench.deploy();

    bench.site.stop_broker();
    bench.enroll(&[], RENEWED, 3, "is unreachable");
    assert!(bench.has(ORIGINAL));
    bench.site.start_broker();
    wait_for("the renewal", || bench.has(RENEWED).then_some(()));

    // The second renewal replaces the first in the queue.
    bench.device.link.cut();
    bench.enroll(&[("ENROLL_WAIT", "0")], "ca.crt foreign.crt foreign.key", 3, "offline");
    bench.enroll(&[("ENROLL_WAIT", "0")], ORIGINAL, 3, "offline");
    assert!(bench.has(RENEWED));
    assert_eq!(bench.secrets().matches("enroll").count(), 1);

    bench.device.link.restore();
    wait_for("the queued renewal", || bench.has(ORIGINAL).then_some(()));
}

#[test]
fn first_enrolment_needs_no_broker() {
    let Some(mut bench) = Bench::start() else { return };
    bench.site.stop_broker();
    fs::remove_dir_all(bench.tls()).expect("removed");

    for files in [RENEWED, ORIGINAL] {
        bench.enroll(&[], files, 0, "no gateway is deployed yet");
        assert!(bench.has(files));
    }

    fs::remove_dir_all(bench.tls()).expect("removed");
    bench.plant.write("release.yaml", &bench.site.manifest);
    bench.plant.fleet.kubectl().ok(&["apply", "-f", &bench.plant.path("release.yaml").display().to_string()]);
    bench.enroll(&[], ORIGINAL, 0, "not proved, because broker.example.com:8883 is unreachable");

    bench.site.start_broker();
    bench.site.next_reading(NODE);
}

#[test]
fn interrupted_replacement_leaves_one_set_of_files() {
    let script = fs::read_to_string(root().join("runtime/cli/src/new/fleet/enroll-node.sh")).expect("readable");
    let countdown = r#"
        step() { STEPS=$((STEPS - 1)); [ $STEPS -ge 0 ] || exit 9; command "$@"; }
        for name in install ln rm sync; do eval "$name() { step $name \"\$@\"; }"; done
    "#;

    let completed = (0..100).find(|steps| {
        let dir = tempfile::tempdir().expect("a directory");
        for (directory, content) in [("site/tls", "old"), ("new", "new")] {
            let directory = dir.path().join(directory);
            fs::create_dir_all(&directory).expect("a directory");
            FILES.iter().for_each(|file| fs::write(directory.join(file), content).expect("written"));
        }

        let script = script.replace(" /site", " $DIR/site").replace(" /new", " $DIR/new");
        let script = format!("{countdown}{}", script.replace("/dev/termination-log", "/dev/null"));
        let run = |steps: u32| {
            let mut shell = Command::new("sh");
            shell.args(["-c", &script, "sh", "none"]).env("DIR", dir.path()).env("STEPS", steps.to_string());
            shell.status().expect("sh starts").code()
        };
        let stored = || FILES.map(|file| fs::read_to_string(dir.path().join("site/tls").join(file)).expect("present"));

        let code = run(*steps);
        assert!(stored() == ["old"; 3] || stored() == ["new"; 3], "after {steps} steps: {:?}", stored());
        assert_eq!((run(100), stored()), (Some(0), ["new"; 3].map(String::from)));
        assert_eq!(dir.path().join("site/tls").read_dir().expect("readable").count(), 5, "old keys are removed");
        code == Some(0)
    });
    assert!(completed > Some(10), "{completed:?}");
}
