//! The HTTP handler that a component exports: `wasi:http/incoming-handler`, or `wasi:http/handler` in WASI 0.3.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use husk_compiler::Preemption;
use wasmtime::Store;
use wasmtime::component::InstancePre;
use wasmtime_wasi_http::p2::bindings::{Proxy, ProxyPre};
#[cfg(feature = "wasi-p3-runtime")]
use wasmtime_wasi_http::p3::bindings::{Service, ServicePre};

use super::pool::{PooledHandler, Pools};
use crate::host::guest::Guest;

/// A linked handler. Clones share the pooled copy.
#[derive(Clone)]
pub(crate) struct Handler {
    pub(super) exports: ExportsPre,
    /// The file from which the code is mapped. Code that exists only in memory is not pooled.
    mapped: Option<PathBuf>,
    pooled: Arc<Mutex<Weak<PooledHandler>>>,
}

/// A handler that is ready to be instantiated.
#[derive(Clone)]
pub(super) enum ExportsPre {
    P2(ProxyPre<Guest>),
    #[cfg(feature = "wasi-p3-runtime")]
    P3(ServicePre<Guest>),
}

/// The handler of an instance.
pub(super) enum Exports {
    P2(Proxy),
    #[cfg(feature = "wasi-p3-runtime")]
    P3(Service),
}

impl ExportsPre {
    pub(super) fn engine(&self) -> &wasmtime::Engine {
        match self {
            Self::P2(pre) => pre.engine(),
            #[cfg(feature = "wasi-p3-runtime")]
            Self::P3(pre) => pre.engine(),
        }
    }

    pub(super) async fn instantiate(&self, store: &mut Store<Guest>) -> wasmtime::Result<Exports> {
        match self {
            Self::P2(pre) => pre.instantiate_async(store).await.map(Exports::P2),
            #[cfg(feature = "wasi-p3-runtime")]
            Self::P3(pre) => pre.instantiate_async(store).await.map(Exports::P3),
        }
    }
}

impl Handler {
    /// Returns the component's handler, if it exports one.
    pub(crate) fn new(component: &InstancePre<Guest>, mapped: Option<PathBuf>) -> Option<Self> {
        let exports = ProxyPre::new(component.clone()).map(ExportsPre::P2);
        #[cfg(feature = "wasi-p3-runtime")]
        let exports = exports.or_else(|_| ServicePre::new(component.clone()).map(ExportsPre::P3));
        Some(Self { exports: exports.ok()?, mapped, pooled: Arc::default() })
    }

    /// Returns the same handler in the node's pool, if it can be pooled. Blocks on disk I/O.
    pub(super) fn pooled(&self, pools: &Pools) -> Option<Arc<PooledHandler>> {
        let mut shared = self.pooled.lock().unwrap_or_else(PoisonError::into_inner);
        shared.upgrade().or_else(|| {
            let loaded = pools.load(self.mapped.as_deref()?, Preemption::from_engine(self.exports.engine()));
            let pooled = Arc::new(loaded.inspect_err(|error| tracing::debug!("no instance pool: {error:#}")).ok()?);
            *shared = Arc::downgrade(&pooled);
            Some(pooled)
        })
    }
}
