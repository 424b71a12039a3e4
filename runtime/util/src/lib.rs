//! Utilities that Husk's crates share.

mod allowance;
#[cfg(target_os = "linux")]
mod attributes;
mod backoff;
mod block_cache;
#[cfg(feature = "tls")]
pub mod certificate_time;
pub mod data_dir;
mod disk_fault;
mod file_version;
mod heap;
mod http;
#[cfg(feature = "http-client")]
pub mod http_client;
mod inodes;
mod inotify;
mod interner;
mod limited;
pub mod lost_found;
mod noexec;
pub mod payer;
mod progress;
#[cfg(feature = "http-client")]
pub mod proxy;
mod receive_window;
pub mod recent_log;
#[cfg(target_os = "linux")]
mod remove;
mod repairs;
mod replace;
mod runtime;
mod shortage;
mod small_map;
pub mod spare;
mod stack;
mod symlinks;
pub mod task;
mod ticks;
#[cfg(feature = "tls")]
pub mod tls;
mod uplink;

pub use allowance::Allowance;
#[cfg(target_os = "linux")]
pub use attributes::{Attributes, attributes};
pub use backoff::Backoff;
pub use block_cache::CachingAllocator;
pub use disk_fault::{is_disk_fault, refuses_writes};
pub use file_version::FileVersion;
pub use heap::trim_heap;
pub use http::{Tunnel, USER_AGENT, open_tunnel, percent_encode};
pub use husk_text::text::hex;
pub use husk_text::{pem, text};
pub use inodes::{has_space, separate_inode};
pub use inotify::{Inotify, WatchId, Writes};
pub use interner::Interner;
pub use limited::{check_size, read_file_limited, read_limited};
pub use noexec::is_noexec;
pub use progress::blocking::run_blocking;
pub use progress::supervisor::{LoopStatus, STALL_TIMEOUT, Supervisor};
pub use progress::{RestartableLoop, idle, inherit, monitor, progress, supervise};
pub use receive_window::ReceiveWindow;
#[cfg(target_os = "linux")]
pub use remove::{remove_tree, remove_tree_in};
pub use replace::{Durability, FileMode, Replacement, StagedFile, parent_dir, sync_dir};
pub use runtime::agent_runtime;
pub use shortage::{Shortage, check_descriptors, os_cause, with_message};
pub use small_map::SmallMap;
pub use stack::{trim_stack, trim_stack_if_due};
pub use symlinks::resolve_symlinks;
pub use ticks::{delayed_ticks, next_tick, ticks};
pub use uplink::{AddressBook, METERED_FILE, OwnProxy, Uplink, has_metered_interface};
