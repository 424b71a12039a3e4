//! Tests with pages that cannot be read or written.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::simulated::SimulatedDisk;
use super::tests::{OPTIONS, fill, open};
use super::*;
use crate::tests::{number, reading};

/// Returns a disk with the readings 0 to 99. The last commit has written both a segment and a slot.
fn backlog() -> SimulatedDisk {
    let disk = SimulatedDisk::default();
    let mut queue = open(&disk);
    fill(&mut queue, 0..70);
    (70..100).for_each(|number| queue.push(reading(number, 200), Duration::ZERO));
    queue.commit(Duration::ZERO);
    disk
}

fn all_pages(disk: &SimulatedDisk) -> Vec<(FileId, usize)> {
    let files = disk.list().unwrap();
    files.into_iter().flat_map(|(file, len)| (0..len).step_by(PAGE).map(move |offset| (file, offset))).collect()
}

/// Delivers ten readings per second, and returns them.
fn run(queue: &mut Queue, seconds: Range<u64>) -> Vec<u32> {
    let mut delivered = Vec::new();
    for now in seconds.map(Duration::from_secs) {
        queue.retry_unreadable(now);
        for _ in 0..10 {
            let Some(record) = queue.get(0, now) else { break };
            queue.release(record.sequence);
            delivered.push(number(&record.message));
        }
        queue.commit(now);
    }
    delivered
}

#[test]
fn passing_read_errors_keep_the_order() {
    let disk = backlog();
    let segments = all_pages(&disk).into_iter().filter(|(file, _)| *file != FileId::Checkpoint).collect();
    disk.state().unreadable = segments;

    let mut queue = open(&disk);
    fill(&mut queue, 100..150);
    assert!(run(&mut queue, 0..10).is_empty());

    disk.state().unreadable.clear();
    assert_eq!(run(&mut queue, 10..60), Vec::from_iter(0..150));
}

#[test]
fn unreadable_pages_are_delivered_later() {
    let intact = backlog();
    let pages = all_pages(&intact);
    let sets = (0..1_u32 << pages.len()).filter(|set| !(3..pages.len() as u32 - 1).contains(&set.count_ones()));
    for set in sets {
        let disk = intact.snapshot();
        disk.state().unreadable = (0..pages.len()).filter(|bit| set & (1 << bit) != 0).map(|bit| pages[bit]).collect();

        let mut queue = open(&disk);
        fill(&mut queue, 100..130);
        let mut delivered = BTreeSet::from_iter(run(&mut queue, 0..70));
        assert!(delivered.contains(&129), "{set:b}");
        assert_eq!(queue.counters.damaged, 0, "{set:b}");

        let mut queue = open(&disk);
        assert!(run(&mut queue, 0..5).is_empty(), "a restart causes no duplicates: {set:b}");
        for start in (5..).step_by(70).take(pages.len()) {
            disk.state().unreadable.pop();
            delivered.extend(run(&mut queue, start..start + 70));
        }
        assert_eq!(delivered, BTreeSet::from_iter(0..130), "{set:b}");
        assert_eq!((queue.unreadable_pages(), disk.state().files.len()), (0, 1), "{set:b}");
    }
}

#[test]
fn power_cut_beside_failing_pages_loses_nothing() {
    let intact = backlog();
    for seed in 0..300 {
        let mut rng = Rng::with_seed(seed);
        let disk = intact.snapshot();
        let mut some_pages = || all_pages(&intact).into_iter().filter(|_| rng.u8(..4) == 0).collect::<Vec<_>>();
        disk.state().unreadable = some_pages();
        disk.state().unwritable = some_pages();
        disk.state().steps_left = Some(rng.usize(..50));

        let mut delivered = BTreeSet::new();
        if let Ok(mut queue) = Queue::open(Box::new(disk.clone()), OPTIONS) {
            delivered.extend(run(&mut queue, 0..rng.u64(..40)));
        }
        disk.cut_power(&mut rng);

        delivered.extend(run(&mut open(&disk), 0..40));
        assert_eq!(delivered, BTreeSet::from_iter(0..100), "seed {seed}");
    }
}

#[test]
fn unwritable_page_is_avoided() {
    let reference = SimulatedDisk::default();
    fill(&mut open(&reference), 0..100);

    for page in all_pages(&reference) {
        let disk = SimulatedDisk::default();
        let mut queue = open(&disk);
        disk.state().unwritable = vec![page];
        fill(&mut queue, 0..100);
        assert!(queue.has_room(), "{page:?}");

        assert_eq!(run(&mut open(&disk), 0..20), Vec::from_iter(0..100), "{page:?}");
    }
}

#[test]
fn backlog_leaves_a_full_disk_with_an_unreadable_checkpoint() {
    let disk = backlog();
    let size = all_pages(&disk).len() * PAGE;
    disk.state().capacity = Some(size);
    disk.state().unreadable = vec![(FileId::Checkpoint, 0), (FileId::Checkpoint, PAGE)];
    drop(open(&disk));

    disk.state().unreadable.clear();
    assert_eq!(BTreeSet::from_iter(run(&mut open(&disk), 0..30)), BTreeSet::from_iter(0..100));
}

#[test]
fn stored_name_of_a_quarantined_file_is_understood() {
    let parent = std::env::temp_dir();
    let name = format!("mqtt-bridge-{}", fastrand::u64(..));
    let disk = Directory::create(&parent, &name).unwrap();
    std::fs::write(parent.join(&name).join("3-20-2.unread"), &backlog().state().files[&FileId::Segment(0)]).unwrap();

    let delivered = run(&mut Queue::open(Box::new(disk), OPTIONS).unwrap(), 0..3);
    std::fs::remove_dir_all(parent.join(name)).unwrap();
    assert_eq!(delivered, Vec::from_iter(20..34));
}

#[test]
fn quarantined_file_of_version_1_is_delivered() {
    // The first segment of `tests/fixtures/v3/mqtt-queue.tar.gz`, with the readings 0 to 61.
    const FIXTURE: &[u8] = include_bytes!("fixtures/3-20-3.unread");

    let parent = std::env::temp_dir();
    let name = format!("mqtt-bridge-{}", fastrand::u64(..));
    let disk = Directory::create(&parent, &name).unwrap();
    std::fs::write(parent.join(&name).join("3-20-3.unread"), FIXTURE).unwrap();

    let mut queue = Queue::open(Box::new(disk), OPTIONS).unwrap();
    queue.retry_unreadable(Duration::ZERO);
    for number in 20..62 {
        let record = queue.get(0, Duration::ZERO).unwrap();
        assert_eq!(&record.message.payload[..], format!("{number:0100}").as_bytes());
        queue.release(record.sequence);
    }

    assert!(queue.get(0, Duration::ZERO).is_none());
    std::fs::remove_dir_all(parent.join(name)).unwrap();
}
