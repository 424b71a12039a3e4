//! Test support: a machine with a simulated disk, which loses, tears and reorders unsynced writes on a power cut, and
//! fails on demand.

pub(crate) mod node;
pub(crate) mod pods;
pub(crate) mod shapes;
pub(crate) mod sim;

use std::time::Duration;

use husk_store::{Batch, Boot, Expect, Follow, LOSS_FACT, Limits, ObjectKey, OpenError, Opened, Options, Scope, Store};

pub(crate) use sim::{Fault, Machine};

pub(crate) const PODS: Scope<'static> = Scope { resource: "pods", namespace: None };

pub(crate) fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(crate) fn boot(id: &str, uptime: u64) -> Boot {
    Boot { id: id.into(), uptime: secs(uptime) }
}

pub(crate) fn options() -> Options {
    Options::new(boot("boot-1", 100))
}

pub(crate) fn with_limits(limits: Limits) -> Options {
    Options { limits, ..options() }
}

pub(crate) fn open(machine: &Machine) -> Opened {
    Store::open_on(machine.medium(), options()).expect("the store opens")
}

/// Opens a store with its journal, as the agent does, and asserts that it reports no loss.
pub(crate) fn open_as_agent(machine: &Machine, options: Options, follow: Follow) -> Result<Opened, OpenError> {
    let opened = Store::open_on(machine.medium(), Options { follow: Some(follow), ..options })?;
    if follow == Follow::Periodically {
        assert!(opened.store.encrypt().is_ok() || machine.is_off());
    }

    assert_eq!(opened.store.fact(LOSS_FACT).as_deref().map(String::from_utf8_lossy), None);
    Ok(opened)
}

pub(crate) fn pod(name: &str) -> ObjectKey {
    ObjectKey::new("pods", "default", name)
}

pub(crate) fn put(name: &str, body: &str, expect: Expect) -> Batch {
    Batch::new().put(pod(name), "u", body.into(), expect)
}

pub(crate) fn body(store: &Store, name: &str) -> Option<String> {
    store.object(&pod(name)).map(|object| String::from_utf8_lossy(&object.body).into_owned())
}
