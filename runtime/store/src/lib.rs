//! Durable state of the Husk agent, which survives crashes and power loss (NODE-04).
//!
//! # Contents
//! * **Pod records**: the bytes of [`husk_core::PodRecord`], by pod UID.
//! * **API objects** of any resource, by resource, namespace and name. They share one monotonic version counter
//!   (`resourceVersion`), and support compare and swap and a limited history for watches.
//! * **Facts**: named metadata entries of the node, such as pod addresses and image references.
//!
//! # Guarantees
//! * [`Store::commit`] writes one batch as one transaction, which is durable when it returns. After a power loss at any
//!   moment the store opens, every acknowledged batch is present, and any other batch is either complete or absent.
//! * [`Store::open`] never fails because of the file's contents. An unusable file is quarantined with a reason, and the
//!   agent continues with its other sources of state. Opening fails if another agent has the store or the directory is
//!   unusable, but not because the disk is full.
//! * Disk space is reserved for pod records and [essential](Batch::essential) batches, so that pods can be deleted on a
//!   full disk. Other batches are rejected while the reserve is incomplete.
//! * The in-memory state stays valid whatever the disk does. After a failure, the next transaction writes all of it to
//!   a new file.
//!
//! # The journal
//! The agent gives its store a journal: two files that each hold all contents, and repair each other. A transaction then
//! costs one 4 KiB page in each, and the redb file is updated only for earlier versions. [`Store::open`] uses a journal
//! that exists, and creates one with [`Options::follow`].
//!
//! The agent also limits the size of its store, and leaves large Secrets and ConfigMaps in the journal until they are
//! read. Without [`Options::bounds`], a store has no limit, and holds all bodies in memory.
//!
//! # Data that is only in memory
//! Statuses ([`Object::status`]) and objects of volatile resources (events) change often and can be reconstructed, so
//! they are not written. Their versions are reserved on disk in blocks of a million, so a version is still never issued
//! twice.
//!
//! # Encryption
//! An encrypted store encrypts [Secrets and tokens](is_secret_resource) with a device key, which it creates when it
//! first needs one. [`Options::follow`] decides this for a new store, and [`Store::encrypt`] converts an existing one.
//!
//! # Usage by the agent
//! 1. Call [`Store::open`] first, and log and report its findings. Node time resumes from [`Opened::now`], using the
//!    clock of [`Boot::uptime`]. Pass [`Opened::records`] to the node with [`Opened::interruption`], then compare them
//!    with the pods in [`Store::list`]. A pod without a record is new, and a record without an object belongs to a
//!    static or a terminating pod.
//! 2. For a client's write, call [`Store::commit`] on a thread that may block, and respond when it returns.
//! 3. The action `Persist` maps to [`Store::persist`]. `Forget` maps to [`Store::forget`], or joins the batch that
//!    deletes the object. `StatusChanged` maps to [`Store::post`]. A restart count that is published only when nothing
//!    is pending never decreases.
//! 4. Sleep until [`Store::next_wake`], then call [`Store::advance`]. Call [`Store::close`] at shutdown.
//! 5. The store does not limit volatile objects, so delete old events.
//!
//! # Cost
//! A redb transaction writes about 24 KiB with few pods and 32 KiB with a thousand, because redb writes whole pages
//! on the path from a leaf to the root. A transaction with ten records writes 104 KiB.
//! `cargo run -p husk-store --example figures` measures this. Record writes are batched for this reason.
//!
//! # Time
//! The caller passes the time in, as with [`husk_core`]. [`Store::persist`] accepts a record, and [`Store::next_wake`]
//! returns when [`Store::advance`] must be called to write it. [`Limits`] control how often that happens, and thus the
//! flash wear.
//!
//! ```
//! use husk_core::Instant;
//! use husk_store::{Batch, Boot, Expect, ObjectKey, Options, Scope, Store};
//!
//! let dir = tempfile::tempdir()?;
//! let boot = Boot { id: "b1".into(), uptime: std::time::Duration::from_secs(9) };
//! let opened = Store::open(&dir.path().join("state.redb"), Options::new(boot))?;
//! let web = ObjectKey::new("pods", "default", "web");
//! let create = Batch::new().put(web.clone(), "u1", br#"{"kind":"Pod"}"#.to_vec(), Expect::Absent);
//! let version = opened.store.commit(opened.now, create)?.version;
//! opened.store.post(Batch::new().status(web, br#"{"phase":"Running"}"#.to_vec(), Expect::Any))?;
//! let pods = Scope { resource: "pods", namespace: None };
//! assert_eq!(opened.store.changes(pods, version, 100)?.changes.len(), 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![forbid(unsafe_code)]

mod batch;
mod bodies;
mod cipher;
mod contents;
mod disk;
mod erase;
mod error;
mod history;
mod journal;
mod key;
mod medium;
mod merge;
mod meter;
mod object;
mod page;
mod pending;
mod quota;
mod report;
mod rows;
mod secrets;
mod state;
mod store;
mod value;

pub use batch::{Batch, Expect};
pub use bodies::Summarize;
pub use contents::Contents;
pub use disk::Follow;
pub use error::{CommitError, Conflict, DiskError, InvalidWrite, OpenError, ReadError, WatchError};
pub use husk_core::io::Urgency;
pub use key::ObjectKey;
pub use medium::{Medium, RawFile};
pub use meter::Written;
pub use object::{Change, ChangeKind, Object};
pub use pending::Limits;
pub use report::{Finding, LOSS_FACT, UNREADABLE_FACT, loss_fact};
pub use secrets::{LockedSecrets, is_secret_resource};
pub use store::opening::{Boot, Bounds, Opened, Options, Quarantined, Unreadable};
pub use store::{Changes, Committed, List, Scope, Store};
pub use value::ReadFailure;
