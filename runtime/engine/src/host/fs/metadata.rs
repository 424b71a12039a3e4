//! The metadata of a file, as wasmtime-wasi reports it for an open descriptor.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use rustix::fs::{FileType, Stat};
use wasmtime_wasi::p2::bindings::filesystem::types::{Datetime, DescriptorStat, DescriptorType, MetadataHashValue};

/// The constant with which wasmtime-wasi derives the upper half of a hash.
const UPPER_HALF: u64 = 4_614_256_656_552_045_848;

/// The result of `stat`.
pub(super) struct Metadata {
    pub(super) stat: DescriptorStat,
    pub(super) inode: u64,
}

impl Metadata {
    #[allow(clippy::unnecessary_cast, reason = "the field types depend on the target")]
    pub(super) fn new(stat: &Stat) -> Self {
        let time = |seconds: i64, nanoseconds: u32| Some(Datetime { seconds: seconds.try_into().ok()?, nanoseconds });
        let (type_, inode) = describe(stat);
        let stat = DescriptorStat {
            type_,
            link_count: stat.st_nlink as u64,
            size: stat.st_size as u64,
            data_access_timestamp: time(stat.st_atime as i64, stat.st_atime_nsec as u32),
            data_modification_timestamp: time(stat.st_mtime as i64, stat.st_mtime_nsec as u32),
            status_change_timestamp: time(stat.st_ctime as i64, stat.st_ctime_nsec as u32),
        };
        Self { stat, inode }
    }
}

/// Returns the type of a file, and the inode number that a guest sees.
pub(super) fn describe(stat: &Stat) -> (DescriptorType, u64) {
    let kind = match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => DescriptorType::RegularFile,
        FileType::Directory => DescriptorType::Directory,
        FileType::Symlink => DescriptorType::SymbolicLink,
        FileType::CharacterDevice => DescriptorType::CharacterDevice,
        FileType::BlockDevice => DescriptorType::BlockDevice,
        _ => DescriptorType::Unknown,
    };
    (kind, inode((stat.st_dev, stat.st_ino)))
}

/// Returns the inode number for an identity.
pub(super) fn inode(identity: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    identity.hash(&mut hasher);
    hasher.finish()
}

/// Returns the hash from which a component's C library takes an inode number.
pub(super) fn hash(inode: u64) -> MetadataHashValue {
    MetadataHashValue { lower: inode, upper: inode ^ UPPER_HALF }
}
