//! A board without a real-time clock learns the time from a server or from a user, and behaves sensibly until then.

use std::path::Path;
use std::time::{Duration, SystemTime};

use husk_prerequisites::{CHRONY, find_program};
use serde_json::{Value, json};

use crate::boards::board::{Board, until};
use crate::boards::lan::{self, Peer, ROUTER};
use crate::boards::traffic::{ADDRESS, HOST_PORT, board_on_lan, get};
use crate::boards::workstation::{Workstation, job};

const TIME: &str = "/husk/time";
/// Emulator arguments for a clock that has lost its time.
pub(crate) const NO_CLOCK: &str = "-rtc base=1970-01-02T00:00:00";

/// Like [`lan::enter`], for a test that also needs chrony.
pub(crate) fn enter_with_chrony() -> bool {
    CHRONY.check(find_program("chronyd").is_some()) && lan::enter()
}

impl Peer {
    /// Starts a time server that never sets this machine's clock. Unless `is_synchronized`, it reports that it has no time.
    pub(crate) fn chrony(dir: &Path, is_synchronized: bool) -> Self {
        let source = if is_synchronized { "local stratum 3\n" } else { "" };
        let config = format!("allow all\ncmdport 0\nbindcmdaddress /\npidfile {}/chronyd.pid\n{source}", dir.display());
        std::fs::write(dir.join("chrony.conf"), config).expect("written");
        // A server that was killed has left this file.
        let _ = std::fs::remove_file(dir.join("chronyd.pid"));
        Self::start(dir, "chronyd", "-d -x -u root -f chrony.conf").after("Disabled control of system clock")
    }
}

impl Board {
    /// Waits until the state of the clock satisfies the predicate, and returns it.
    pub(crate) fn wait_for_clock(&self, predicate: impl Fn(&Value) -> bool) -> Value {
        until("the clock", || self.try_request("GET", TIME, None)?.body.parse().ok().filter(&predicate))
    }

    /// Waits until the Node's condition `TimeUnknown` has this status and reason.
    fn wait_for_time_unknown(&self, status: &str, reason: &str) {
        until(reason, || {
            let node = self.request("GET", "/api/v1/nodes/husk", None).ok();
            let is_wanted =
                |it: &Value| it["type"] == "TimeUnknown" && it["status"] == status && it["reason"] == reason;
            node["status"]["conditions"].as_array()?.iter().any(is_wanted).then_some(())
        });
    }
}

/// Asserts that a board's time is within an hour of this machine's. The date of the image is months away.
pub(crate) fn assert_current(clock: &Value) {
    let board: jiff::Timestamp = clock["now"].as_str().and_then(|now| now.parse().ok()).expect("a time");
    let difference = SystemTime::from(board).elapsed().unwrap_or_else(|ahead| ahead.duration());
    assert!(difference < Duration::from_secs(3600), "{clock}");
}

/// Powers on a board whose lease names a time server, and waits until it has the time. Returns it with that server and
/// the DHCP server.
fn synchronized_board() -> (Board, Peer, Peer) {
    let mut board = board_on_lan(Workstation::new());
    let dir = board.workstation.path("");
    let chrony = Peer::chrony(&dir, true);
    let dnsmasq =
        Peer::dhcp(&dir, &format!("--dhcp-range={ADDRESS},{ADDRESS} --dhcp-option=option:ntp-server,{ROUTER}"));
    board.add_args(NO_CLOCK);
    board.power_on();
    board.wait_for_time_unknown("False", "Synchronized");
    (board, chrony, dnsmasq)
}

#[test]
fn time_comes_from_dhcp() {
    if !enter_with_chrony() {
        return;
    }
    let (board, _chrony, _dnsmasq) = synchronized_board();
    let clock = board.wait_for_clock(|clock| clock["known"] == true);
    assert_eq!(json!([clock["source"], clock["server"]]), json!(["NTP", ROUTER]));
    assert_current(&clock);
}

#[test]
fn saved_time_survives_a_power_cut() {
    if !enter_with_chrony() {
        return;
    }
    let (mut board, chrony, _dnsmasq) = synchronized_board();
    board.cut();
    drop(chrony);
    let _chrony = Peer::chrony(&board.workstation.path(""), false);
    board.power_on();
    board.wait_for_console("the server's own clock is not synchronised");
    board.wait_for_time_unknown("True", "NotSynchronized");
    assert_current(&board.wait_for_clock(|clock| clock["source"] == "Saved"));
}

#[test]
fn cron_job_waits_until_the_clock_is_set() {
    const BATCH: &str = "/apis/batch/v1/namespaces/default";
    let workstation = Workstation::new();
    workstation.write("data/board.yaml", "watchdog: {timeoutSeconds: 45}\ntime: {waitSeconds: 100000}");
    let mut board = Board::new(workstation);
    board.add_args(NO_CLOCK);
    board.power_on();
    let template = json!({"spec": {"template": {"spec": job("report", "busybox", &[])["spec"]}}});
    let cron_job = json!({
        "apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report"},
        "spec": {"schedule": "* * * * *", "jobTemplate": template},
    });
    board.request("POST", &format!("{BATCH}/cronjobs"), Some(&cron_job)).ok();
    until("the event", || board.request("GET", "/api/v1/events", None).body.contains("WaitingForTime").then_some(()));
    board.wait_for_clock(|clock| clock["error"].as_str().is_some_and(|error| error.contains("no time server")));
    for invalid in ["2031-05-06 07:08", "1901-01-01T00:00:00Z"] {
        assert_eq!(board.request("PUT", TIME, Some(&json!({"now": invalid}))).code, 400, "{invalid}");
    }
    board.query_console("time set now", "does not know the time");
    board.query_console("time set 2031-05-06T07:08:00Z", "the clock was set manually");
    board.wait_for_time_unknown("False", "SetManually");
    let jobs = until("a Job", || {
        let list = board.request("GET", &format!("{BATCH}/jobs"), None).ok();
        list["items"].as_array().filter(|jobs| !jobs.is_empty()).cloned()
    });
    assert!(jobs.iter().all(|job| job["metadata"]["annotations"].to_string().contains("2031-05-06")), "{jobs:?}");
}

#[test]
fn future_certificate_needs_unknown_time() {
    if !lan::enter() {
        return;
    }
    let mut server = job("server", "hello-http", &[]);
    let app = &mut server["spec"]["containers"][0];
    app["ports"] = json!([{"containerPort": 8080, "hostPort": HOST_PORT}]);
    app["env"] = json!([{"name": "UPSTREAM_URL", "value": "https://historian/"}]);
    let workstation = Workstation::with(&[server]);
    workstation.write("data/plant.pem", lan::serve_https_from("historian", "recorded", 2035));
    let config = include_str!("../../../../boards/linux/rootfs/etc/husk/config.yaml");
    workstation.write("data/config.yaml", format!("{config}  network: {{caFiles: [/data/plant.pem]}}\n"));
    let _dnsmasq = Peer::dnsmasq(&workstation.path(""), ADDRESS, ROUTER, "plant.test");
    let mut board = board_on_lan(workstation);
    board.add_args(NO_CLOCK);
    board.power_on();
    board.wait_until_ready("server-husk");
    until("a response through TLS", || (get(ADDRESS, "/upstream").body == "recorded").then_some(()));
    board.request("PUT", TIME, Some(&json!({"now": "2034-01-01T00:00:00Z"}))).ok();
    assert_ne!(get(ADDRESS, "/upstream").body, "recorded");
    board.request("PUT", TIME, Some(&json!({"now": "2036-01-01T00:00:00Z"}))).ok();
    until("a response through TLS", || (get(ADDRESS, "/upstream").body == "recorded").then_some(()));
}
