//! The `wasi:http/incoming-handler` export of a component.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use wasmtime::component::InstancePre;
use wasmtime_wasi_http::p2::bindings::ProxyPre;

use super::pool::{PooledHandler, Pools};
use crate::guest::Guest;

/// A linked handler. Clones share the pooled copy.
#[derive(Clone)]
pub(crate) struct Handler {
    pub(super) exports: ProxyPre<Guest>,
    /// The file from which the code is mapped. Code that exists only in memory is not pooled.
    mapped: Option<PathBuf>,
    pooled: Arc<Mutex<Weak<PooledHandler>>>,
}

impl Handler {
    /// Returns the component's handler, if it exports one.
    pub(crate) fn new(component: &InstancePre<Guest>, mapped: Option<PathBuf>) -> Option<Self> {
        let exports = ProxyPre::new(component.clone()).ok()?;
        Some(Self { exports, mapped, pooled: Arc::default() })
    }

    /// Returns the same handler in the node's pool, if it can be pooled. Blocks on disk I/O.
    pub(super) fn pooled(&self, pools: &Pools) -> Option<Arc<PooledHandler>> {
        let mut shared = self.pooled.lock().unwrap_or_else(PoisonError::into_inner);
        shared.upgrade().or_else(|| {
            let loaded = pools.load(self.mapped.as_deref()?);
            let pooled = Arc::new(loaded.inspect_err(|error| tracing::debug!("no instance pool: {error:#}")).ok()?);
            *shared = Arc::downgrade(&pooled);
            Some(pooled)
        })
    }
}
