//! A simulated SD card with ext4, which has a volatile write cache and can fail reads and writes.
//!
//! The agent's soak attaches it to a loop device through FUSE, and the site's soak to QEMU through NBD.

mod fault;
mod layout;
mod medium;

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fastrand::Rng;
use tempfile::NamedTempFile;

pub use self::fault::{Access, Damage, Extent, Region};
pub use self::layout::{Block, Layout};
use self::medium::Scope;
pub use self::medium::{BLOCK_SIZE, IoError, Medium};

/// A card. Its clones share one [`Medium`].
#[derive(Clone)]
pub struct Card(Arc<Mutex<Medium>>);

impl Card {
    /// Creates a healthy card with the content of an image file.
    pub fn from_image(image: &Path, seed: u64) -> Self {
        let mut medium = Medium::new(seed);
        medium.load(image);
        Self(Arc::new(Mutex::new(medium)))
    }

    /// Locks the medium. All I/O of the file system on it waits for the guard.
    pub fn medium(&self) -> MutexGuard<'_, Medium> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the current use of the blocks, without changing the card.
    pub fn layout(&self) -> Layout {
        Layout::read(self.checked_copy(&["-fy"]).path())
    }

    /// Empties the journal of the unmounted file system. A later replay would undo damage to busy metadata.
    pub fn replay_journal(&self) {
        let copy = self.checked_copy(&["-y", "-E", "journal_only"]);
        self.medium().load(copy.path());
    }

    /// Makes requests fail until [`end_errors`](Self::end_errors). The content stays intact.
    pub fn begin_errors(&self, access: Access, extent: Extent) {
        let scope = match extent {
            Extent::Percent(percent) => Scope::Percent(percent),
            Extent::All(region) => Scope::Blocks(self.layout().numbers(region)),
        };
        self.medium().set_passing(access, Some(scope));
    }

    /// Ends the errors of [`begin_errors`](Self::begin_errors).
    pub fn end_errors(&self, access: Access) {
        self.medium().set_passing(access, None);
    }

    /// Returns the blocks of a region that are not all zeroes, in random order.
    pub fn used_blocks(&self, region: Region, rng: &mut Rng) -> impl Iterator<Item = Block> + use<> {
        let layout = self.layout();
        let mut numbers = layout.shuffled(region, rng);
        numbers.retain(|number| !self.medium().is_zero(*number));
        numbers.into_iter().map(move |number| layout.block(number))
    }

    /// Makes up to `count` blocks of a region reject writes for good, and returns them.
    pub fn wear_blocks(&self, region: Region, count: usize, rng: &mut Rng) -> Vec<Block> {
        let layout = self.layout();
        let mut numbers = layout.shuffled(region, rng);
        numbers.truncate(count);

        self.medium().wear(numbers.iter().copied());
        numbers.into_iter().map(|number| layout.block(number)).collect()
    }

    fn checked_copy(&self, options: &[&str]) -> NamedTempFile {
        let copy = NamedTempFile::new_in("/dev/shm").or_else(|_| NamedTempFile::new()).expect("a file");
        self.medium().save(copy.as_file());

        tool("e2fsck").args(options).arg(copy.path()).output().expect("e2fsck starts");
        copy
    }
}

/// Returns a command for a system program, which need not be in `PATH`.
pub fn tool(name: &str) -> Command {
    let path = husk_prerequisites::find_program(name);
    Command::new(path.unwrap_or_else(|| panic!("{name} is not installed; run `cargo xtask setup`")))
}
