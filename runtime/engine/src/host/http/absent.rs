//! The stand-in for `wasi:http` in a build without the feature `network`. Components that import it do not link.

use std::any::Any;
use std::sync::Arc;

use crate::host::net::{HttpClient, Interface};
use crate::limits::account::Account;
use crate::limits::scheduler::SchedEntity;

#[derive(Clone, Debug)]
pub(crate) struct Outbound;

impl Outbound {
    pub(crate) fn new(
        _: HttpClient,
        _: Arc<Interface>,
        _: Arc<Account>,
        _: Arc<SchedEntity>,
        _: &[(String, String)],
        _: tokio::runtime::Handle,
    ) -> Self {
        Self
    }
}

pub(crate) struct State;

impl State {
    pub(crate) fn new(_: Outbound) -> Self {
        Self
    }
}

pub(crate) fn held_bytes(_: &mut dyn Any) -> u64 {
    0
}
