//! Tests of the queue in virtual time, and of the files in a temporary directory.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use husk_core::Instant;
use husk_engine::{Line, RawLine, Stream};
use tempfile::TempDir;

use super::files::Writer;
use super::queue::{MAX_INSTANCES, RETRY_DELAY};
use super::*;

const DAY_SECONDS: u64 = 24 * 3600;
/// The cost of a write in the tests of the queue.
const COST: u64 = 64 << 10;

fn time() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::new(1_800_000_000, 123_456_789)
}

fn exit() -> SavedExit {
    SavedExit::new(time(), 3, "Error", "first\nsecond\n")
}

/// Returns output of the container `app`. Each line takes 50 bytes in a file.
fn chunk(id: &str, numbers: Range<u64>, exit: Option<SavedExit>) -> Chunk {
    let line = |seq: u64| RawLine {
        seq,
        stream: Stream::Stdout,
        time: time(),
        text: format!("line {seq:04}").into_bytes().into(),
        partial: false,
    };
    Chunk { container: "app".into(), id: format!("husk://{id}"), lines: numbers.map(line).collect(), skipped: 0, exit }
}

fn texts<'a>(lines: impl IntoIterator<Item = &'a Line>) -> Vec<String> {
    lines.into_iter().map(|line| line.text.to_string()).collect()
}

fn raw_texts<'a>(lines: impl IntoIterator<Item = &'a RawLine>) -> Vec<String> {
    lines.into_iter().map(|line| Line::from(line).text.to_string()).collect()
}

fn pod() -> PodUid {
    "u-1".into()
}

fn open(policy: LogPolicy) -> (TempDir, Directory, Writer) {
    let dir = tempfile::tempdir().expect("a directory");
    let directory = Directory::new(dir.path().join(LOGS_DIR));
    (dir, directory.clone(), Writer::new(directory, policy))
}

fn children(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("readable").path()).collect()
}

/// Performs all writes that are due, and returns their pods.
fn write_due(queue: &mut Queue, now: Instant) -> Vec<PodUid> {
    let mut written = Vec::new();
    while let Step::Write(pod, _) = queue.next(now) {
        queue.budget.charge(now, COST);
        written.push(pod);
    }
    written
}

#[test]
fn crash_loops_and_output_stay_within_the_budget() {
    let per_day = LogPolicy::default().writes_per_day;
    let (mut queue, mut total) = (Queue::new(per_day, 1000), 0);
    let (crashing, chatty, quiet) = (PodUid::from("crashing"), PodUid::from("chatty"), PodUid::from("quiet"));
    for second in (0..2 * DAY_SECONDS).step_by(10) {
        let now = Instant::from_secs(second);
        let priority = queue.failure_priority(now, &crashing);
        queue.push(now, &crashing, chunk(&second.to_string(), 0..1, Some(exit())), priority, true);
        queue.push(now, &chatty, chunk("a", 0..1, None), Priority::Output, false);
        let fails = second.is_multiple_of(2 * 3600);
        if fails {
            let priority = queue.failure_priority(now, &quiet);
            queue.push(now, &quiet, chunk("b", 0..1, Some(exit())), priority, true);
        }
        let written = write_due(&mut queue, now);
        assert_eq!(written.contains(&quiet), fails, "a first failure does not wait, at {second}");
        total += written.len() as u64 * COST;
    }
    assert!((2 * per_day..=2 * per_day + per_day / 4).contains(&total), "{total}");
    for (_, batch) in queue.drain() {
        assert!(batch.chunks.len() <= MAX_INSTANCES && batch.chunks.iter().all(|chunk| chunk.lines.len() <= 20));
    }
}

#[test]
fn tail_keeps_the_newest_lines() {
    let mut queue = Queue::new(1 << 20, 120);
    assert!(matches!(queue.next(Instant::ZERO), Step::Idle));
    queue.push(Instant::ZERO, &pod(), chunk("a", 0..10, Some(exit())), Priority::Exit, false);
    let Step::Write(_, batch) = queue.next(Instant::ZERO) else { panic!("nothing to write") };
    assert_eq!(raw_texts(&batch.chunks[0].lines), ["line 0008", "line 0009"]);
    assert_eq!(batch.chunks[0].skipped, 8);
}

#[test]
fn failed_write_is_retried_in_order() {
    let (mut queue, now) = (Queue::new(1 << 20, 1000), Instant::ZERO);
    queue.push(now, &pod(), chunk("a", 0..1, None), Priority::Output, false);
    let Step::Write(_, failed) = queue.next(now) else { panic!("nothing to write") };
    queue.push(now, &pod(), chunk("a", 1..2, Some(exit())), Priority::Failure, true);
    queue.retry(now, pod(), failed);
    assert!(matches!(queue.next(now), Step::SleepUntil(at) if at == now + RETRY_DELAY));
    let Step::Write(_, batch) = queue.next(now + RETRY_DELAY) else { panic!("nothing to write") };
    assert_eq!(raw_texts(&batch.chunks[0].lines), ["line 0000", "line 0001"]);
    assert!(batch.timeline && batch.chunks[0].exit.is_some());
}

#[test]
fn removal_cancels_writes_and_ignores_the_budget() {
    let (mut queue, now) = (Queue::new(1 << 20, 1000), Instant::ZERO);
    queue.budget.charge(now, 1 << 20);
    queue.push(now, &pod(), chunk("a", 0..1, Some(exit())), Priority::Failure, true);
    assert!(matches!(queue.next(now), Step::SleepUntil(_)));
    queue.remove(now, &pod());
    assert!(matches!(queue.next(now), Step::Write(_, batch) if batch.remove && batch.chunks.is_empty()));
}

#[test]
fn status_waits_only_for_exits_that_are_due() {
    let (mut queue, now) = (Queue::new(1 << 20, 1000), Instant::ZERO);
    queue.push(now, &pod(), chunk("a", 0..1, None), Priority::Output, false);
    assert!(!queue.has_due_exit(now, &pod()));
    queue.push(now, &pod(), chunk("a", 1..2, Some(exit())), Priority::Failure, true);
    assert!(queue.has_due_exit(now, &pod()) && !queue.has_due_exit(now, &"other".into()));
    let Step::Write(_, failed) = queue.next(now) else { panic!("nothing to write") };
    queue.retry(now, pod(), failed);
    assert!(!queue.has_due_exit(now, &pod()) && queue.has_due_exit(now + RETRY_DELAY, &pod()));
    queue.budget.charge(now, 1 << 20);
    assert!(!queue.has_due_exit(now + RETRY_DELAY, &pod()));
}

#[test]
fn file_has_the_cri_format() {
    let (_dir, directory, mut writer) = open(LogPolicy::default());
    let mut output = chunk("ab12", 0..2, Some(exit()));
    (output.lines[1].stream, output.lines[1].partial) = (Stream::Stderr, true);
    let lines = output.lines.iter().map(Line::from).collect();
    writer.append(&pod(), &mut output).expect("written");
    assert_eq!(
        fs::read_to_string(directory.0.join("u-1/app.0.ab12.log")).expect("a file"),
        "2027-01-15T08:00:00.123456789Z stdout F line 0000\n\
         2027-01-15T08:00:00.123456789Z stderr P line 0001\n\
         2027-01-15T08:00:00.123456789Z exit F code 3 (Error): first second\n"
    );
    assert_eq!(
        directory.read(&pod(), "app", "husk://ab12"),
        Some(SavedLog { lines, exit: Some(exit()), ..SavedLog::default() })
    );
}

#[test]
fn file_cut_at_any_byte_yields_whole_lines() {
    let (output, mut bytes) = (chunk("a", 0..3, None), Vec::new());
    output.lines.iter().for_each(|line| format::write_line(&mut bytes, line));
    for length in 0..=bytes.len() {
        // After a power failure, the end of a file may read as zeros.
        for zeros in [&[0_u8; 0][..], &[0; 100][..]] {
            let mut log = SavedLog::default();
            log.append_file(&[&bytes[..length], zeros].concat());
            assert_eq!(texts(&log.lines), raw_texts(output.lines.range(..length / 50)));
        }
    }
}

#[test]
fn only_the_newest_instances_are_kept() {
    let (_dir, directory, mut writer) = open(LogPolicy::default());
    for number in 0..12 {
        writer.append(&pod(), &mut chunk(&number.to_string(), number..number + 1, Some(exit()))).expect("written");
    }
    assert_eq!(children(&directory.0.join("u-1")).len(), MAX_INSTANCES);
    let newest = directory.read_newest(&pod(), "app", &["husk://11".to_owned()]).expect("a log");
    assert_eq!(texts(&newest.lines), ["line 0010"]);
}

#[test]
fn new_files_cost_more_than_appends() {
    let (_dir, _, mut writer) = open(LogPolicy::default());
    let mut costs = Vec::new();
    for id in ["a", "a", "b"] {
        writer.append(&pod(), &mut chunk(id, 0..1, None)).expect("written");
        costs.push(std::mem::take(&mut writer.cost) >> 10);
    }
    writer.save_timeline(&pod(), b"timeline").expect("written");
    assert_eq!((costs, writer.cost >> 10), (vec![44, 20, 40], 76));
}

#[test]
fn rotation_keeps_the_newest_files() {
    let policy = LogPolicy { persist: LogPersistence::All, max_file_size: 500, max_files: 2, ..LogPolicy::default() };
    let (_dir, directory, mut writer) = open(policy);
    for numbers in [0..7, 7..33, 33..45] {
        writer.append(&pod(), &mut chunk("a", numbers, None)).expect("written");
    }
    writer.append(&pod(), &mut Chunk { skipped: 5, ..chunk("a", 50..51, None) }).expect("written");
    let mut expected = raw_texts(&chunk("a", 30..45, None).lines);
    expected.extend(["husk: 5 lines were not saved".to_owned(), "line 0050".to_owned()]);
    assert_eq!(texts(&directory.read(&pod(), "app", "a").expect("a log").lines), expected);
}

#[test]
fn size_limit_spares_the_newest_file_of_each_container() {
    let policy = LogPolicy { max_file_size: 8000, max_files: 100, max_size: 64 << 10, ..LogPolicy::default() };
    let (_dir, directory, mut writer) = open(policy);
    writer.append(&pod(), &mut chunk("a", 0..1, Some(exit()))).expect("written");
    writer.append(&"chatty".into(), &mut chunk("b", 0..4000, None)).expect("written");
    let files = children(&directory.0).into_iter().flat_map(|dir| children(&dir));
    let size: u64 = files.map(|file| file.metadata().expect("a file").len()).sum();
    assert!(size <= policy.max_size, "{size}");
    assert!(directory.read(&pod(), "app", "a").is_some());
}

#[test]
fn logs_of_unknown_pods_are_deleted() {
    let (_dir, directory, mut writer) = open(LogPolicy::default());
    let other = PodUid::from("u-2");
    for pod in [&pod(), &other] {
        writer.append(pod, &mut chunk("a", 0..1, Some(exit()))).expect("written");
        writer.save_timeline(pod, b"timeline").expect("written");
    }
    writer.remove_others(&HashSet::from([pod()]));
    assert!(directory.read(&pod(), "app", "a").is_some() && directory.read(&other, "app", "a").is_none());
    assert_eq!(directory.removed_timelines(), [directory.0.join("_removed/u-2")]);
}

#[test]
fn unreadable_timeline_is_not_overwritten() {
    let (_dir, directory, mut writer) = open(LogPolicy::default());
    assert_eq!(directory.timeline(&pod()), None);
    writer.save_timeline(&pod(), b"old").expect("written");

    // A directory in the file's place makes the read fail.
    let path = directory.0.join(&*pod().0).join("timeline");
    let aside = path.with_extension("aside");
    fs::rename(&path, &aside).and_then(|()| fs::create_dir(&path)).expect("replaced");
    assert_eq!(directory.timeline(&pod()), None);
    fs::remove_dir(&path).and_then(|()| fs::rename(&aside, &path)).expect("moved back");

    writer.save_timeline(&pod(), b"new").expect("skipped");
    assert_eq!(fs::read(&path).expect("a file"), b"old");

    writer.remove(&pod(), Some(b"new")).expect("removed");
    assert_eq!(fs::read(&directory.removed_timelines()[0]).expect("a file"), b"old");

    writer.save_timeline(&pod(), b"next").expect("written");
    assert_eq!(fs::read(&path).expect("a file"), b"next");
}

#[tokio::test]
async fn close_writes_regardless_of_the_budget() {
    let (dir, clock) = (tempfile::tempdir().expect("a directory"), Clock::starting_at(Instant::ZERO));
    let store = LogStore::new(dir.path(), None, LogPolicy::default(), LogConfig::default(), clock, Default::default());
    store.state().queue.budget.charge(clock.now(), 1 << 40);
    let writer = store.spawn_writer(Histories::new(clock, None), Some(HashSet::new()));
    let (instance, log) = (InstanceRef { pod: pod(), container: "app".into(), attempt: 0 }, Log::default());
    log.write(Stream::Stdout, b"of an earlier instance\n");
    store.started(&instance, "husk://a", &log, log.written());
    log.write(Stream::Stderr, b"last line\n");
    store.exited(&instance, exit(), true, None);
    store.close();
    writer.await.expect("the writer exits");
    assert_eq!(texts(&store.read(&pod(), "app", "husk://a").expect("a log").lines), ["last line"]);
}

#[test]
fn tail_reads_only_the_end_of_the_files() {
    let (_dir, directory, mut writer) = open(LogPolicy { max_file_size: 100_000, ..LogPolicy::default() });
    let mut output = chunk("a", 0..6010, Some(exit()));
    output.lines.range_mut(5000..5500).for_each(|line| line.partial = true);
    writer.append(&pod(), &mut output).expect("written");
    let whole = texts(&directory.read(&pod(), "app", "a").expect("a log").lines);

    // The last file has 10 lines, and the line before the last 509 has 501 entries.
    for (lines, entries) in [(0, 0), (5, 5), (11, 11), (510, 1010), (9999, 6010)] {
        let log = directory.read_tail(&pod(), "app", "a", Tail::new(lines, None)).expect("a log");
        assert!((entries..4 * entries + 200).contains(&log.lines.len()), "{lines}: {}", log.lines.len());
        assert!(whole.ends_with(&texts(&log.lines)) && log.exit == Some(exit()), "{lines}");
    }

    let later = Some(time() + Duration::from_secs(1));
    assert_eq!(directory.read_tail(&pod(), "app", "a", Tail::new(1, later)).expect("a log").lines.len(), whole.len());
}
