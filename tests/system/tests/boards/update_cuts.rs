//! One hundred power cuts during a system update. After each, the real U-Boot must boot one whole version with its pods
//! and their data.
//!
//! One update is performed with a [log of its disk writes](crate::boards::write_log). Each cut is a card that is rebuilt from
//! that log, so it costs one boot, and it can hit a chosen write. `HUSK_POWER_CUTS` sets another number of cuts.

use std::fs::{self, File};
use std::ops::Range;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use husk_slots::layout::{SELECTOR, slot_range};
use husk_update::{Phase, Slot};
use serde_json::{Value, json};

use crate::boards::api::{CONFIG_MAPS, PODS};
use crate::boards::board::{Board, until};
use crate::boards::card::{NEWER, first_version};
use crate::boards::power_loss::{observe, random_below, writer_pod};
use crate::boards::workstation::{Workstation, stdout_of};
use crate::boards::write_log::{PLAIN_WRITES, WriteLog};

const POWER_CUTS: usize = 100;
const STEPS: [&str; 4] = ["download", "write", "switch", "commit"];
/// Number of emulators that boot cards at the same time.
const EMULATORS: usize = 2;
/// The update is repeated after one in this many cuts.
const RETRY_INTERVAL: usize = 25;
/// Number of random 64-bit words that the update adds to the system.
const NOISE_WORDS: usize = 1 << 17;
const POD: &str = "writer-husk";
/// Interval at which a ConfigMap is created while the update is staged, and their maximum number.
const NOTE_INTERVAL: Duration = Duration::from_secs(3);
const MAX_NOTES: usize = 300;

/// The data that the board had acknowledged by the time its write log had reached `log_size`.
struct Acknowledged {
    log_size: u64,
    /// Number of ConfigMaps.
    notes: usize,
    /// The last number that the pod had synced to its volume.
    number: u64,
}

/// A complete update.
struct Recording {
    log: WriteLog,
    /// The requests of each of the [`STEPS`].
    steps: [Range<usize>; 4],
    /// The writes that request the trial, erase that request, and commit the slot in both records.
    state_writes: [usize; 4],
    acknowledged: Vec<Acknowledged>,
    uid: Value,
}

/// A power cut during one request to the disk.
struct Cut {
    step: &'static str,
    request: usize,
    /// Whether the update is repeated afterwards.
    is_retried: bool,
}

#[test]
fn hundred_cuts_leave_one_whole_version() {
    let count = std::env::var("HUSK_POWER_CUTS").map_or(POWER_CUTS, |count| count.parse().expect("a number"));
    let mut writer = writer_pod("writer");
    writer["spec"]["terminationGracePeriodSeconds"] = 1.into();
    let mut board = Board::with_slots(Workstation::with(&[writer]), 600, 2);
    // A delta writes the whole slot too, and spares the emulator from decompressing it. The noise makes a download.
    let noise: String = (0..NOISE_WORDS).map(|_| format!("{:016x}", random_below(u64::MAX))).collect();
    board.workstation.delta_update(NEWER[0], &[("/noise", &noise)]);
    let original = board.workstation.path("original.img");
    copy_card(board.card.as_ref().expect("a card"), &original);
    let recording = record(&mut board);

    let (cuts, next) = (recording.choose_cuts(count.div_ceil(STEPS.len())), AtomicUsize::new(0));
    let files = [format!("{}.img", first_version()), format!("{}.img", NEWER[0]), format!("{}.huskup", NEWER[0])];
    let check_cuts = || {
        while let Some(cut) = cuts.get(next.fetch_add(1, Ordering::Relaxed)) {
            let mut copy = Board::new(board.workstation.share(&files));
            let card = copy.workstation.path("card.img");
            copy_card(&original, &card);
            recording.log.replay(&File::options().write(true).open(&card).expect("a card"), cut.request);
            copy.card = Some(card);
            recording.check(&mut copy, cut);
        }
    };
    thread::scope(|scope| (0..EMULATORS).for_each(|_| drop(scope.spawn(check_cuts))));
    println!("the board survived {} power cuts", cuts.len());
}

pub(crate) fn copy_card(from: &Path, to: &Path) {
    stdout_of(Command::new("cp").arg("--sparse=always").arg(from).arg(to));
}

/// Updates the board from a URL while its pod and a client write data.
fn record(board: &mut Board) -> Recording {
    let (url, path) = (board.serve_update(NEWER[0], u32::MAX.into()), board.workstation.path("writes"));
    board.workstation.write("writes", "");
    board.write_log = Some(path.clone());
    board.add_args(PLAIN_WRITES);
    board.power_on();
    let (uid, mut acknowledged) = (observe(board, POD).uid, Vec::new());
    let log_size = || fs::metadata(&path).expect("a log").len();
    let mut write_note = || {
        let notes = acknowledged.len() + 1;
        assert!(notes <= MAX_NOTES, "the update takes too long");
        let note = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("note-{notes}")}});
        board.request("POST", CONFIG_MAPS, Some(&note)).ok();
        let last_line = || board.request("GET", &format!("{PODS}/{POD}/log?tailLines=1"), None).body;
        let number = until("a number", || last_line().trim().parse().ok());
        acknowledged.push(Acknowledged { log_size: log_size(), notes, number });
        log_size()
    };

    let started = write_note();
    let mut client = board.update(&format!("install {url} --stage-only")).stdout(Stdio::null()).spawn().expect("husk");
    while client.try_wait().expect("a status").is_none() {
        write_note();
        thread::sleep(NOTE_INTERVAL);
    }
    assert_eq!(board.update_status().phase, Phase::Staged);
    let staged = write_note();
    stdout_of(&mut board.update("switch"));
    board.wait_for_console("update: trying");
    let trying = log_size();
    board.wait_for_sequence(&["update: trying"]);
    board.wait_until_ready(POD);
    write_note();
    board.wait_for_console("update: committed");
    let committed = write_note();
    board.power_off();

    let log = WriteLog::read(&path);
    let [started, staged, trying, committed] = [started, staged, trying, committed].map(|size| log.requests_at(size));
    let writing = log.writes_to(slot_range(Slot::B))[0];
    assert_eq!(log.writes_to(SELECTOR.start..slot_range(Slot::A).end), [0; 0], "the running system was written to");
    let state_writes = log.writes_to(0..SELECTOR.start).try_into().expect("four writes of the boot state");
    let steps = [started..writing, writing..staged, staged..trying, trying..committed];
    Recording { log, steps, state_writes, acknowledged, uid }
}

impl Recording {
    /// Returns `per_step` cuts for each step: one during and one after each write of the boot state, one during a
    /// commit of the data partition's journal, one during each write of its superblock, and the others spread over the
    /// step.
    fn choose_cuts(&self, per_step: usize) -> Vec<Cut> {
        let critical = self.state_writes.map(|write| [write, self.log.flush_after(write) + 1]).concat();
        let mut cuts = Vec::new();
        for (step, range) in STEPS.into_iter().zip(&self.steps) {
            let mut requests: Vec<_> = critical.iter().copied().filter(|request| range.contains(request)).collect();
            requests.extend(range.clone().rfind(|request| self.log.is_journal_commit(*request)));
            requests.extend(range.clone().filter(|request| self.log.is_superblock_write(*request)));
            requests.sort_unstable();
            requests.dedup();
            let parts = per_step.saturating_sub(requests.len());
            let random_in =
                |part| range.start + (part * range.len() + random_below(range.len() as u64) as usize) / parts;
            requests.extend((0..parts).map(random_in));
            requests.sort_unstable();
            let is_retried = |index| index % RETRY_INTERVAL == RETRY_INTERVAL / 2;
            let cut = |(index, request)| Cut { step, request, is_retried: is_retried(index) };
            cuts.extend(requests.into_iter().enumerate().map(cut));
        }
        cuts
    }

    /// Returns the versions that may run after a cut. They differ only if a write of the boot state may have been lost.
    fn allowed_versions(&self, cut: usize) -> [String; 2] {
        let [requested, erased, committed, _] = self.state_writes;
        let version = |is_stored: &dyn Fn(usize) -> bool| {
            let is_new = is_stored(committed) || (is_stored(requested) && !is_stored(erased) && cut != erased);
            if is_new { NEWER[0].to_owned() } else { first_version() }
        };
        [version(&|write| write < cut), version(&|write| self.log.flush_after(write) < cut)]
    }

    /// Boots a card that a cut has left, and checks its system, its pod and its data.
    fn check(&self, board: &mut Board, Cut { step, request, is_retried }: &Cut) {
        let name = format!("cut during {step}, at request {request}");
        let url = board.serve_update(NEWER[0], u32::MAX.into());
        board.use_u_boot();
        board.power_on();
        board.wait_for_sequence(&[]);
        // A trial that had been requested before the cut takes place now.
        if board.console().contains("update: trying") {
            board.wait_for_console("update: committed");
        }
        let (pod, status) = (observe(board, POD), board.update_status());
        let version = status.version.to_string();
        let is_repaired = board.console().contains("e2fsck");
        println!("{name}: version {version}, {}{}", status.phase, if is_repaired { ", repaired" } else { "" });
        assert!(self.allowed_versions(*request).contains(&version), "{name}: {status:?}");
        board.assert_slot_holds(status.slot, &version);
        // Linux does not mount a torn superblock, nor before 6.11 a journal that ends in a torn commit block. The
        // repair must lose no data.
        let may_need_repair = self.log.is_superblock_write(*request) || self.log.is_journal_commit(*request);
        assert!(!is_repaired || may_need_repair, "{name}: the data partition was damaged");

        let is_earlier = |data: &&Acknowledged| self.log.requests_at(data.log_size) <= *request;
        let expected = self.acknowledged.iter().rfind(is_earlier).expect("data from before the update");
        assert!(pod.uid == self.uid && pod.numbers[0] >= expected.number, "{name}: {pod:?}, not {}", expected.number);
        let last_note = board.request("GET", &format!("{CONFIG_MAPS}/note-{}", expected.notes), None);
        assert_eq!(last_note.code, 200, "{name}: a ConfigMap was lost");

        if *is_retried && version != NEWER[0] {
            stdout_of(&mut board.update(&format!("install {url}")));
            board.wait_for_sequence(&["husk: booting slot b", "update: committed"]);
            board.assert_slot_holds(Slot::B, NEWER[0]);
            println!("{name}: the repeated update was committed");
        }
    }
}
