//! `husk:mailbox`, through which the containers of a pod exchange short messages, as on a microcontroller.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use husk_util::SmallMap;
use tokio::sync::Notify;
use wasmtime::{Caller, Module};

use super::abi::{guest_bytes, memory_of};
use super::signal::Pending;

pub(crate) const MODULE: &str = "husk:mailbox";
const RECEIVE: &str = "message_receive";
/// Maximum size of a message, and of the messages that wait for one container, in bytes. Each takes one more.
const MAX_MESSAGE: u32 = 64;
const CAPACITY: usize = 512;

// The errors of `husk-mcu.h`.
const EMPTY: i32 = -1;
const NOBODY: i32 = -2;
const FULL: i32 = -3;
const TOO_LONG: i32 = -4;

type Queue = VecDeque<Vec<u8>>;

/// The mailboxes of a pod. They outlive its containers, so a message can wait for one that has not started.
#[derive(Clone, Debug)]
pub struct Mailboxes(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    queues: Mutex<SmallMap<String, Queue>>,
    arrived: Notify,
}

impl Mailboxes {
    /// Creates one for each of these containers.
    pub fn new<'a>(containers: impl Iterator<Item = &'a str>) -> Self {
        let queues = Mutex::new(containers.map(|name| (name.to_owned(), Queue::new())).collect());
        Self(Arc::new(Shared { queues, arrived: Notify::new() }))
    }

    /// Returns the access of a container.
    pub fn of(&self, container: &str) -> Mailbox {
        Mailbox { all: self.clone(), owner: container.into() }
    }
}

/// A container's access to the mailboxes of its pod.
#[derive(Clone, Debug)]
pub struct Mailbox {
    all: Mailboxes,
    owner: Arc<str>,
}

impl Mailbox {
    /// Keeps or removes the container's own mailbox, once it is known whether its module reads it.
    pub(crate) fn settle(&self, is_read: bool) {
        match is_read {
            true => _ = self.queues().get_or_insert_with(self.owner.to_string(), Queue::new),
            false => _ = self.queues().remove(&*self.owner),
        }
    }

    fn send(&self, to: &[u8], message: &[u8]) -> i32 {
        let mut queues = self.queues();
        let Some(queue) = str::from_utf8(to).ok().and_then(|name| queues.get_mut(name)) else { return NOBODY };
        let used: usize = queue.iter().map(|message| message.len() + 1).sum();
        if used + message.len() >= CAPACITY {
            return FULL;
        }

        queue.push_back(message.to_vec());
        self.all.0.arrived.notify_waiters();
        0
    }

    /// Removes the oldest message, unless it is longer than `room`.
    fn take(&self, room: usize) -> Result<Vec<u8>, i32> {
        let mut queues = self.queues();
        let queue = queues.get_mut(&*self.owner).filter(|queue| !queue.is_empty()).ok_or(EMPTY)?;
        queue.pop_front_if(|message| message.len() <= room).ok_or(TOO_LONG)
    }

    async fn arrival(&self) {
        loop {
            let arrived = self.all.0.arrived.notified();
            if self.queues().get(&*self.owner).is_some_and(|queue| !queue.is_empty()) {
                return;
            }
            arrived.await;
        }
    }

    fn queues(&self) -> MutexGuard<'_, SmallMap<String, Queue>> {
        self.all.0.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Store data that has the state of the mailbox functions.
pub(crate) trait MailboxView: Send + 'static {
    fn mailbox(&self) -> (Option<&Mailbox>, &Arc<Pending>);
}

/// Returns whether a module imports the function that reads messages.
pub(crate) fn is_read_by(module: &Module) -> bool {
    module.imports().any(|import| (import.module(), import.name()) == (MODULE, RECEIVE))
}

/// Adds the functions to the core module linker.
pub(crate) fn add_to_modules<G: MailboxView>(linker: &mut wasmtime::Linker<G>) -> wasmtime::Result<()> {
    linker.func_wrap(
        MODULE,
        "message_send",
        |mut caller: Caller<'_, G>, to: u32, to_length: u32, at: u32, length: u32| {
            if length > MAX_MESSAGE {
                return Ok(TOO_LONG);
            }

            let (memory, guest) = memory_of(&mut caller)?.data_and_store_mut(&mut caller);
            let message = guest_bytes(memory, at, length)?.to_vec();
            let to = guest_bytes(memory, to, to_length)?;
            Ok(guest.mailbox().0.map_or(NOBODY, |mailbox| mailbox.send(to, &message)))
        },
    )?;

    linker.func_wrap_async(MODULE, RECEIVE, |mut caller: Caller<'_, G>, (at, room, timeout): (u32, u32, i64)| {
        Box::new(async move {
            let (mailbox, signals) = caller.data().mailbox();
            let (mailbox, signals) = (mailbox.cloned(), signals.clone());
            let Some(mailbox) = mailbox else { return Ok(EMPTY) };

            let timeout = u64::try_from(timeout).map_or(Duration::MAX, Duration::from_millis);
            tokio::select! {
                () = mailbox.arrival() => {}
                () = signals.ready() => {}
                () = tokio::time::sleep(timeout) => {}
            }

            let message = match mailbox.take(room as usize) {
                Ok(message) => message,
                Err(code) => return Ok(code),
            };
            let memory = memory_of(&mut caller)?.data_mut(&mut caller);
            guest_bytes(memory, at, message.len() as u32)?.copy_from_slice(&message);
            Ok(message.len() as i32)
        })
    })?;
    Ok(())
}
