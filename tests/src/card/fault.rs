//! The terms in which schedules describe the faults of a card.

/// The direction of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A read.
    Read,
    /// A write.
    Write,
}

/// A set of blocks, by their use. The agent's data directory is `/husk`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Region {
    /// The content of the files at the top of the data directory: the store and the keys.
    Store,
    /// The content of all files outside claims and the code cache.
    Files,
    /// The content of the code cache.
    Code,
    /// The content of the files in claims.
    Claims,
    /// The messages in the queue of `mqtt-bridge`, without its other files.
    Queue,
    /// The blocks of the inode table that hold the store's journals.
    StoreInodes,
    /// The used blocks of the inode table.
    Inodes,
    /// The entries of directories.
    Directories,
    /// The superblock, the group descriptors and the bitmaps.
    Groups,
    /// The journal of ext4.
    Journal,
}

impl Region {
    /// Returns whether the blocks belong to ext4 itself.
    pub fn is_metadata(self) -> bool {
        !matches!(self, Self::Store | Self::Files | Self::Code | Self::Claims | Self::Queue)
    }
}

/// The requests that fail during passing errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// All requests for the blocks that a region had when the errors began.
    All(Region),
    /// A random share of the requests for any block.
    Percent(u8),
}

/// A way in which a block loses its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// Reads fail until the whole block is written again.
    Unreadable,
    /// The block reads as zeroes.
    Zeroes,
    /// The block reads as random bytes.
    Noise,
    /// One bit is inverted.
    FlippedBit,
}
