//! The current code reads and writes the boot state of the first card with slots. No update replaces a card's partition
//! table or the script that reads this state.

use std::fs::File;

use husk_slots::layout::{PartitionTable, slot_range};
use husk_slots::{BootState, Disk as _};
use husk_test_support::fixtures;
use husk_update::Slot;

#[test]
fn card_with_slots_keeps_its_layout() {
    let directory = tempfile::tempdir().expect("a directory");
    fixtures::unpack("../v2/card", directory.path());
    let card = File::options().read(true).write(true).open(directory.path().join("card.img")).expect("the card opens");
    let sector = |number: u64| card.read_sector(number * 512).expect("a sector");
    assert!(PartitionTable::parse(sector(0)).is_some_and(|table| table.has_slots()));
    assert_eq!([Slot::A, Slot::B].map(slot_range), [4 << 20..68 << 20, 68 << 20..132 << 20]);

    let state = BootState::UBoot;
    let records = || [0x200, 0x400, 0x600].map(|number| *sector(number).first_chunk::<4>().expect("a record"));
    assert_eq!(state.committed(&card).expect("a slot"), Slot::A);
    state.request_trial(&card, Slot::B).expect("requested");
    assert_eq!(records()[2], *b"hskB");
    state.commit(&card, Slot::B).expect("committed");
    assert_eq!(records(), [*b"hskB", *b"hskB", [0; 4]]);
}
