//! The data of an instance's store.

use std::any::Any;

use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::{WasiCtxView, WasiView};
#[cfg(feature = "http")]
use wasmtime_wasi_http::{WasiHttpCtxView, WasiHttpView};

/// The engine's state of one instance.
pub trait Host: Any + Send {
    /// Returns the instance's `wasi:http` state.
    #[cfg(feature = "http")]
    fn http<'a>(&'a mut self, table: &'a mut wasmtime::component::ResourceTable) -> WasiHttpCtxView<'a>;
}

/// The store data of one instance.
pub struct Guest {
    /// WASI context. The preview 1 context wraps the preview 2 one, so it serves both modules and components.
    pub wasi: WasiP1Ctx,
    /// The engine's state, which the engine downcasts to its own type.
    pub host: Box<dyn Host>,
}

impl WasiView for Guest {
    #[inline]
    fn ctx(&mut self) -> WasiCtxView<'_> {
        self.wasi.ctx()
    }
}

#[cfg(feature = "http")]
impl WasiHttpView for Guest {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        self.host.http(self.wasi.ctx().table)
    }
}
