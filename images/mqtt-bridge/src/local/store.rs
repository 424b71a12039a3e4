//! Keeps the persistent sessions and the retained messages on the claim.
//!
//! The snapshot is a sequence of entries. Each has a tag, an 8-byte number, and a text and bytes with 4-byte lengths:
//!
//! | Tag | Entry | Number | Text | Bytes |
//! |---|---|---|---|---|
//! | `S` | A session | | Client ID | User |
//! | `F` | A filter of that session | QoS | Filter | |
//! | `M` | A message for that session | Retain flag | Topic | Payload |
//! | `r`, `R` | A retained message at QoS 0, or above | Fingerprint of the broker's topic, or 0 | Topic | Payload |
//! | `K` | A message that the broker retains | Fingerprint of the broker's topic | | Its fingerprint |

use std::io;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use husk_guest::error;
use mqtt_proto::QoS;

use super::Server;
use super::session::{AckGuard, Delivery, EVERYONE, Session};
use crate::budget::Budget;
use crate::message::Message;
use crate::queue::Snapshot;

/// Average interval between prompt saves, and the time from which they can borrow.
const PROMPT_INTERVAL: Duration = Duration::from_secs(1);
const PROMPT_BURST: Duration = Duration::from_secs(30);
/// Average bytes per second for the other saves, about 16 MiB per day, and the time from which they can borrow.
const THRIFTY_RATE: u64 = 190;
const THRIFTY_BURST: Duration = Duration::from_secs(3600);
/// Allowance for what the file system's journal writes for one save.
const JOURNAL_BYTES: u64 = 12 << 10;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Time after which the broker gets its acknowledgements in spite of a failing disk, so that it sends further commands.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// A local message, which may be one of a stream of readings.
    Thrifty,
    Prompt,
}

pub(crate) struct Store {
    pub(crate) snapshot: Snapshot,
    is_loaded: bool,
    change: Option<Urgency>,
    /// The acknowledgements to the broker that wait for the next save.
    guards: Vec<AckGuard>,
    prompt: Budget,
    thrifty: Budget,
    failing_since: Option<Duration>,
    retry_at: Duration,
}

impl Store {
    pub(super) fn new(snapshot: Snapshot) -> Self {
        Self {
            snapshot,
            is_loaded: false,
            change: Some(Urgency::Prompt),
            guards: Vec::new(),
            prompt: Budget::new(PROMPT_BURST),
            thrifty: Budget::new(THRIFTY_BURST),
            failing_since: None,
            retry_at: Duration::ZERO,
        }
    }

    pub(super) fn changed(&mut self, urgency: Urgency) {
        self.change = self.change.max(Some(urgency));
    }

    /// Delays an acknowledgement to the broker until its message is saved.
    pub(super) fn hold(&mut self, guard: AckGuard) {
        self.guards.push(guard);
        self.changed(Urgency::Prompt);
    }

    /// Returns the time of the next save.
    pub(super) fn due(&self) -> Duration {
        self.retry_at.max(match self.change {
            None => Duration::MAX,
            Some(Urgency::Thrifty) => self.thrifty.available_at(),
            Some(Urgency::Prompt) => self.prompt.available_at(),
        })
    }
}

impl Server {
    /// Saves the state. Until the stored one has been read, this first merges it into the current one.
    pub(super) fn save(&mut self, now: Duration) {
        let result = self.load(now).and_then(|()| self.store.snapshot.save(&self.encode()));
        let store = &mut self.store;

        match result {
            Ok(written) => {
                let cost = Duration::from_secs((written as u64 + JOURNAL_BYTES) / THRIFTY_RATE);
                match store.change.take() {
                    _ if written == 0 => {}
                    Some(Urgency::Thrifty) => store.thrifty.spend(cost, now),
                    _ => store.prompt.spend(PROMPT_INTERVAL, now),
                }
                store.failing_since = None;
                store.guards.clear();
            }
            Err(cause) => {
                if store.failing_since.is_none() {
                    error!(
                        "cannot store the sessions and retained messages: {cause}; check the disk and its free space"
                    );
                }
                if now - *store.failing_since.get_or_insert(now) >= FAILURE_TIMEOUT {
                    store.guards.clear();
                }
                store.retry_at = now + RETRY_INTERVAL;
            }
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut value = Vec::new();
        let mut put = |tag: u8, number: u64, text: &str, bytes: &[u8]| {
            value.put_u8(tag);
            value.put_u64(number);
            for field in [text.as_bytes(), bytes] {
                value.put_u32(field.len() as u32);
                value.put_slice(field);
            }
        };

        // With a fixed order, a client that merely reconnects causes no write.
        let mut sessions: Vec<&Session> = Vec::new();
        for session in self.sessions().filter(|session| session.is_worth_storing()) {
            sessions.insert(sessions.partition_point(|other| other.client_id < session.client_id), session);
        }
        for session in sessions {
            put(b'S', 0, &session.client_id, session.user.as_bytes());
            session.filters().for_each(|(filter, qos)| put(b'F', qos as u64, filter, &[]));
            session.stored().for_each(|message| put(b'M', message.retain.into(), &message.topic, &message.payload));
        }

        for (source, (message, _)) in &self.mirror.known {
            put(b'K', *source, "", &message.to_be_bytes());
        }
        for (Delivery { message, qos, .. }, source) in self.retained.entries() {
            put(if *qos == QoS::Level0 { b'r' } else { b'R' }, source.unwrap_or(0), &message.topic, &message.payload);
        }
        value
    }

    fn load(&mut self, now: Duration) -> io::Result<()> {
        if self.store.is_loaded {
            return Ok(());
        }
        let value = self.store.snapshot.load(now)?;
        self.store.is_loaded = true;

        let mut input = value.as_slice();
        let mut sessions = Vec::new();
        while self.restore_entry(&mut input, &mut sessions).is_some() {}

        for session in sessions {
            let mut current = self.clients.values_mut().map(|client| &mut client.session).chain(&mut self.offline);
            match current.find(|current| current.client_id == session.client_id) {
                Some(current) if current.is_persistent && current.user == session.user => {
                    session.stored().for_each(|message| current.restore(message.clone()));
                }
                Some(_) => {}
                None => self.offline.push_back(session),
            }
        }
        Ok(())
    }

    fn restore_entry(&mut self, input: &mut &[u8], sessions: &mut Vec<Session>) -> Option<()> {
        let tag = input.try_get_u8().ok()?;
        let number = input.try_get_u64().ok()?;
        let text = str::from_utf8(field(input)?).ok()?;
        let bytes = field(input)?;
        let message =
            |retain| Some(Message { topic: text.try_into().ok()?, payload: Bytes::copy_from_slice(bytes), retain });
        let qos = |is_zero| if is_zero { QoS::Level0 } else { QoS::Level1 };

        match tag {
            b'S' => sessions.push(Session::persistent(text, str::from_utf8(bytes).ok()?)),
            b'F' => _ = sessions.last_mut()?.subscribe(&text.try_into().ok()?, qos(number == 0), 0),
            b'M' => sessions.last_mut()?.restore(message(number != 0)?),
            b'K' => _ = self.mirror.known.entry(number).or_insert((u64::from_be_bytes(bytes.try_into().ok()?), 0)),
            // The configuration no longer subscribes to the topic.
            b'r' | b'R' if number != 0 && !self.settings.topics.is_inbound(text) => {
                _ = self.mirror.known.remove(&number)
            }
            b'r' | b'R' => {
                let delivery = Delivery::new(message(true)?, qos(tag == b'r'));
                if self.retained.get(&delivery.message.topic).is_none() {
                    self.retained.set(&delivery, (number != 0).then_some(number), &mut self.counters.retained_full);
                    // These clients have subscribed while the file was unreadable.
                    for client in self.clients.values_mut() {
                        client.session.offer(&delivery, &EVERYONE, &mut self.counters.slow_subscriber);
                    }
                }
            }
            _ => {}
        }
        Some(())
    }
}

fn field<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = input.try_get_u32().ok()?;
    input.split_off(..len as usize)
}
