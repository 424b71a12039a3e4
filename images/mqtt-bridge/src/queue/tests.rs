use std::collections::BTreeSet;
use std::ops::Range;

use fastrand::Rng;

use super::simulated::{SECTOR, SimulatedDisk};
use super::*;
use crate::tests::{number, reading};

const NOW: Duration = Duration::ZERO;
pub(super) const OPTIONS: Options =
    Options { capacity: 192 << 10, when_full: WhenFull::Block, commit_interval: Duration::ZERO, commit_delay: None };

pub(super) fn open(disk: &SimulatedDisk) -> Queue {
    Queue::open(Box::new(disk.clone()), OPTIONS).unwrap()
}

/// Commits each reading on its own.
pub(super) fn fill(queue: &mut Queue, numbers: Range<u32>) {
    for number in numbers {
        queue.push(reading(number, 200), NOW);
        queue.commit(NOW);
    }
}

fn pop(queue: &mut Queue) -> Option<Message> {
    let record = queue.get(0, Duration::MAX / 2)?;
    queue.release(record.sequence);
    Some(record.message)
}

fn drain(queue: &mut Queue) -> Vec<u32> {
    std::iter::from_fn(|| pop(queue)).map(|message| number(&message)).collect()
}

/// The readings that were durable and have not been delivered.
#[derive(Default)]
struct Ledger {
    owed: BTreeSet<u32>,
    next: u32,
}

impl Ledger {
    /// Runs a random workload until the disk fails after `steps` operations. Returns whether it got that far.
    fn run(&mut self, disk: &SimulatedDisk, seed: u64, steps: usize) -> bool {
        disk.state().steps_left = Some(steps);
        let Ok(mut queue) = Queue::open(Box::new(disk.clone()), OPTIONS) else { return true };
        let mut rng = Rng::with_seed(seed);
        let mut pushed = Vec::new();

        for _ in 0..20 {
            for _ in 0..rng.u8(1..5) {
                if queue.has_room() {
                    pushed.push((queue.end(), self.next));
                    queue.push(reading(self.next, [20, 100, 300, 700, 1500, 5000][rng.usize(..6)]), NOW);
                    self.next += 1;
                }
            }
            queue.commit(NOW);
            self.owed.extend(pushed.extract_if(.., |(at, _)| *at < queue.durable_end()).map(|(_, number)| number));

            if disk.state().steps_left == Some(0) {
                return true;
            }
            self.deliver(&mut queue, [0, 0, 0, 1, 3, 12][rng.usize(..6)]);
        }
        false
    }

    fn deliver(&mut self, queue: &mut Queue, count: usize) {
        for message in std::iter::from_fn(|| pop(queue)).take(count) {
            assert!(self.owed.first().is_none_or(|oldest| number(&message) <= *oldest), "skipped {:?}", self.owed);
            self.owed.remove(&number(&message));
        }
    }
}

#[test]
fn power_cut_at_every_write_loses_nothing_durable() {
    let mut rng = Rng::with_seed(1);
    for seed in 0..8 {
        for steps in 0.. {
            let disk = SimulatedDisk::default();
            disk.state().capacity = (seed % 4 == 0).then_some(6 * PAGE);
            let mut ledger = Ledger::default();
            if !ledger.run(&disk, seed, steps) {
                assert!(steps > 30);
                break;
            }

            // Further faults hit the recovery. Without a cut, the process was killed and the page cache survives.
            for _ in 0..3 {
                if seed < 4 || rng.bool() {
                    disk.cut_power(&mut rng);
                }
                ledger.run(&disk, rng.u64(..), rng.usize(..16));
            }
            disk.cut_power(&mut rng);

            let mut queue = open(&disk);
            ledger.deliver(&mut queue, usize::MAX);
            assert_eq!((ledger.owed.first(), queue.len(), queue.bytes()), (None, 0, 0), "seed {seed}, step {steps}");
        }
    }
}

#[test]
fn damaged_sector_loses_only_its_records() {
    let intact = SimulatedDisk::default();
    let mut queue = open(&intact);
    fill(&mut queue, 0..70);
    // The last commit writes both a segment and a slot.
    (70..100).for_each(|number| queue.push(reading(number, 200), NOW));
    queue.commit(NOW);

    let files = intact.state().files.clone();
    for (file, bytes) in files {
        for start in (0..bytes.len()).step_by(SECTOR) {
            let disk = intact.snapshot();
            disk.state().files.get_mut(&file).unwrap()[start..start + SECTOR].fill(0xb1);

            let base = if file == FileId::Checkpoint { start / PAGE * PAGE } else { 0 };
            let hit: Vec<_> = format::scan(&bytes[base..], 0)
                .filter(|(record, end)| base + end > start && base + end - record.stored_len() < start + SECTOR)
                .map(|(record, _)| number(&record.message))
                .collect();

            let mut queue = open(&disk);
            fill(&mut queue, 100..101);
            let delivered = drain(&mut queue);
            assert!(delivered.is_sorted_by(|a, b| a < b));
            assert!((0..101).all(|number| delivered.contains(&number) || hit.contains(&number)), "{file:?} {start}");
            if file != FileId::Checkpoint {
                assert_eq!(queue.counters.damaged, 101 - delivered.len() as u64);
            }
        }
    }
}

#[test]
fn segments_survive_a_lost_checkpoint_file() {
    let disk = SimulatedDisk::default();
    let mut queue = open(&disk);
    fill(&mut queue, 0..100);
    disk.state().files.remove(&FileId::Checkpoint);

    assert_eq!(drain(&mut open(&disk)), Vec::from_iter(0..queue.tail_start as u32));
}

#[test]
fn unreadable_page_is_skipped_but_failed_device_is_awaited() {
    let disk = SimulatedDisk::default();
    let mut queue = open(&disk);
    fill(&mut queue, 0..100);

    disk.state().steps_left = Some(0);
    assert!(queue.get(0, NOW).is_none());
    assert_eq!(queue.len(), 100);

    disk.state().steps_left = None;
    disk.state().unreadable = vec![(FileId::Segment(0), PAGE)];
    assert_eq!(drain(&mut queue), Vec::from_iter((0..17).chain(34..100)));
    assert_eq!((queue.counters.damaged, queue.unreadable_pages()), (0, 1));

    disk.state().unreadable.clear();
    queue.retry_unreadable(NOW);
    assert_eq!(drain(&mut queue), Vec::from_iter(17..34));
}

#[test]
fn messages_pass_through_a_full_disk() {
    let disk = SimulatedDisk::default();
    drop(open(&disk));
    disk.state().capacity = Some(0);

    let mut queue = open(&disk);
    (0..30).for_each(|number| queue.push(reading(number, 200), NOW));
    queue.commit(NOW);
    assert!(!queue.has_room());
    assert_eq!(drain(&mut queue), Vec::from_iter(0..17));

    queue.commit(NOW);
    assert!(queue.has_room());
    assert_eq!(drain(&mut queue), Vec::from_iter(17..30));
}

#[test]
fn backlog_of_small_commits_is_dense() {
    let mut queue = open(&SimulatedDisk::default());
    fill(&mut queue, 0..500);

    assert!(queue.bytes() < 500 * 245, "{}", queue.bytes());
}

#[test]
fn drop_oldest_keeps_the_newest_and_counts_the_rest() {
    let options = Options { capacity: 32 << 10, when_full: WhenFull::DropOldest, ..OPTIONS };
    let mut queue = Queue::open(Box::new(SimulatedDisk::default()), options).unwrap();
    fill(&mut queue, 0..500);

    assert!((24 << 10..36 << 10).contains(&queue.bytes()));
    assert_eq!(drain(&mut queue), Vec::from_iter(queue.counters.evicted as u32..500));
}

#[test]
fn reduced_capacity_keeps_the_backlog() {
    let disk = SimulatedDisk::default();
    fill(&mut open(&disk), 0..200);

    let mut queue = Queue::open(Box::new(disk), Options { capacity: 16 << 10, ..OPTIONS }).unwrap();
    assert!(!queue.has_room());
    assert_eq!(drain(&mut queue), Vec::from_iter(0..200));
    assert!(queue.has_room());
}

#[test]
fn later_format_is_left_untouched() {
    let disk = SimulatedDisk::default();
    let mut body = b"HUSKMQQ2".to_vec();
    body.resize(PAGE - 4, 0);
    let page = [&crc32fast::hash(&body).to_be_bytes(), &body[..]].concat();
    disk.write(FileId::Checkpoint, 0, &page).unwrap();

    assert_eq!(Queue::open(Box::new(disk.clone()), OPTIONS).err().unwrap().kind(), io::ErrorKind::InvalidData);
    assert_eq!(disk.state().files[&FileId::Checkpoint], page);
}
