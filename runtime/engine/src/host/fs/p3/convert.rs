//! Conversions between the file system types of WASI 0.2 and 0.3.

use wasmtime_wasi::p2::FsError;
use wasmtime_wasi::p2::bindings::clocks::wall_clock::Datetime;
use wasmtime_wasi::p2::bindings::filesystem::types as p2;
use wasmtime_wasi::p3::bindings::clocks::system_clock::Instant;
use wasmtime_wasi::p3::bindings::filesystem::types as p3;
use wasmtime_wasi::p3::filesystem::FilesystemError;

/// Defines a function that converts flags, which have the same names in both versions.
macro_rules! flags {
    ($function:ident, $type:ident: $($flag:ident)*) => {
        pub(super) fn $function(flags: p3::$type) -> p2::$type {
            let mut converted = p2::$type::empty();
            $(if flags.contains(p3::$type::$flag) {
                converted |= p2::$type::$flag;
            })*
            converted
        }
    };
}

flags!(path_flags, PathFlags: SYMLINK_FOLLOW);
flags!(open_flags, OpenFlags: CREATE DIRECTORY EXCLUSIVE TRUNCATE);
flags!(descriptor_flags, DescriptorFlags:
    READ WRITE FILE_INTEGRITY_SYNC DATA_INTEGRITY_SYNC REQUESTED_WRITE_SYNC MUTATE_DIRECTORY);

/// Converts a variant whose cases have the same names in both versions, except for one.
macro_rules! cases {
    ($value:expr, $type:ident: $($case:ident)*; $other:ident => $replacement:expr) => {
        match $value {
            $(p2::$type::$case => p3::$type::$case,)*
            p2::$type::$other => $replacement,
        }
    };
}

pub(super) fn error(error: FsError) -> FilesystemError {
    let code = match error.downcast() {
        Ok(code) => code,
        Err(trap) => return FilesystemError::trap(trap),
    };
    cases!(code, ErrorCode:
        Access Already BadDescriptor Busy Deadlock Quota Exist FileTooLarge IllegalByteSequence InProgress Interrupted
        Invalid Io IsDirectory Loop TooManyLinks MessageSize NameTooLong NoDevice NoEntry NoLock InsufficientMemory
        InsufficientSpace NotDirectory NotEmpty NotRecoverable Unsupported NoTty NoSuchDevice Overflow NotPermitted Pipe
        ReadOnly InvalidSeek TextFileBusy CrossDevice;
        WouldBlock => p3::ErrorCode::Busy)
    .into()
}

pub(super) fn kind(kind: p2::DescriptorType) -> p3::DescriptorType {
    cases!(kind, DescriptorType: BlockDevice CharacterDevice Directory Fifo SymbolicLink RegularFile Socket;
        Unknown => p3::DescriptorType::Other(None))
}

pub(super) fn stat(stat: p2::DescriptorStat) -> p3::DescriptorStat {
    let instant =
        |time: Datetime| Some(Instant { seconds: time.seconds.try_into().ok()?, nanoseconds: time.nanoseconds });
    p3::DescriptorStat {
        type_: kind(stat.type_),
        link_count: stat.link_count,
        size: stat.size,
        data_access_timestamp: stat.data_access_timestamp.and_then(instant),
        data_modification_timestamp: stat.data_modification_timestamp.and_then(instant),
        status_change_timestamp: stat.status_change_timestamp.and_then(instant),
    }
}

/// Converts a timestamp. WASI 0.2 cannot express times before 1970.
pub(super) fn timestamp(time: p3::NewTimestamp) -> Result<p2::NewTimestamp, p3::ErrorCode> {
    Ok(match time {
        p3::NewTimestamp::NoChange => p2::NewTimestamp::NoChange,
        p3::NewTimestamp::Now => p2::NewTimestamp::Now,
        p3::NewTimestamp::Timestamp(Instant { seconds, nanoseconds }) => {
            let seconds = seconds.try_into().map_err(|_| p3::ErrorCode::Overflow)?;
            p2::NewTimestamp::Timestamp(Datetime { seconds, nanoseconds })
        }
    })
}
