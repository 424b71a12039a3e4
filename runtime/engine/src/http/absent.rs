//! The stand-in for `wasi:http` in a build without the feature `network`. Components that import it do not link.

use std::any::Any;
use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::rustls::ClientConfig;
use wasmtime::component::{InstancePre, Linker};

use crate::account::Account;
use crate::context::{ExecContext, ServerParts};
use crate::guest::Guest;
use crate::net::{HttpClientConfig, Interface};
use crate::outcome::Ended;
use crate::scheduler::SchedEntity;

/// The client for outgoing `wasi:http` requests, which this build does not support.
#[derive(Clone, Debug)]
pub struct HttpClient(());

impl HttpClient {
    /// Creates the client.
    pub fn new(_: HttpClientConfig) -> Self {
        Self(())
    }

    pub(crate) async fn tls_config(&self) -> Result<Arc<ClientConfig>, String> {
        Err("this build of the agent has no root certificates; provide ca.crt in a volume".into())
    }
}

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

pub(crate) struct Pools;

impl Pools {
    pub(crate) fn new(_: husk_compiler::CodeConfig) -> Self {
        Self
    }
}

pub(crate) struct State;

impl State {
    pub(crate) fn new(_: Outbound) -> Self {
        Self
    }
}

#[derive(Clone)]
pub(crate) enum Handler {}

impl Handler {
    pub(crate) fn new(_: &InstancePre<Guest>, _: Option<PathBuf>) -> Option<Self> {
        None
    }
}

pub(crate) fn add_to_linker(_: &mut Linker<Guest>) -> wasmtime::Result<()> {
    Ok(())
}

pub(crate) fn held_bytes(_: &mut dyn Any) -> u64 {
    0
}

pub(crate) async fn serve(_: Arc<ExecContext>, handler: Handler, _: ServerParts) -> Ended {
    match handler {}
}
