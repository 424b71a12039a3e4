//! CAN buses (`husk:devices/can`).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wasmtime::component::Resource;
use wasmtime_wasi::p2::{DynPollable, Pollable, subscribe};
use wasmtime_wasi::{WasiCtxView, WasiView as _};

use super::bindings::can::{ErrorCode, Filter, Frame, Host, HostCanBus};
use super::bindings::claims::OpenError;
use super::can_connection::{Connection, check_filters};
use super::claim::{Claims, Opened};
use super::hardware::Driver;
use super::peripheral::CAN_DOMAIN;
use crate::guest::Guest;

/// A guest's handle to a CAN bus. After the interface went down it returns `closed` at least once, and it works again,
/// with the same filters, when the interface is back.
#[derive(Clone)]
#[expect(unreachable_pub, reason = "re-exported by the generated bindings")]
pub struct OpenBus {
    opened: Opened,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The connection that the handle uses until an operation has reported that it is closed.
    connection: Option<Arc<Connection>>,
    /// The filters that the guest has set through this handle.
    filters: Option<Vec<Filter>>,
}

impl OpenBus {
    /// Returns a handle, even while the interface is down.
    pub(super) async fn open(claims: &Arc<Claims>, name: &str) -> Result<Self, OpenError> {
        let opened = Opened::find_in(claims, CAN_DOMAIN, name).ok_or(OpenError::NotClaimed)?;
        let handle = Self { opened, state: Arc::default() };
        let _ = handle.connect().await;
        Ok(handle)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn connect(&self) -> Result<Arc<Connection>, ErrorCode> {
        if let Some(connection) = self.state().connection.clone() {
            return Ok(connection);
        }

        let connection = self.opened.with(|hardware| match &hardware.0 {
            Driver::Can(connection) => Some(connection.clone()),
            _ => None,
        });
        let connection = connection.await.flatten().ok_or(ErrorCode::Closed)?;

        let mut state = self.state();
        if let Some(filters) = &state.filters {
            connection.narrow(filters)?;
        }
        Ok(state.connection.insert(connection).clone())
    }

    /// Makes the operation after a `closed` error connect again.
    fn reset_if_closed<T>(&self, result: Result<T, ErrorCode>) -> Result<T, ErrorCode> {
        self.state().connection.take_if(|_| matches!(result, Err(ErrorCode::Closed)));
        result
    }

    pub(super) async fn receive(&self) -> Result<Option<Frame>, ErrorCode> {
        self.reset_if_closed(self.connect().await?.try_receive())
    }

    /// Waits until a frame or an error is available.
    pub(super) async fn readable(&self) -> Result<(), ErrorCode> {
        self.connect().await?.readable().await;
        Ok(())
    }

    pub(super) async fn send(&self, frame: &Frame) -> Result<(), ErrorCode> {
        self.reset_if_closed(self.connect().await?.try_send(frame))
    }

    /// Sets the filters. While the interface is down, they are kept for the next connection.
    pub(super) fn set_filters(&self, filters: Vec<Filter>) -> Result<(), ErrorCode> {
        check_filters(&filters)?;

        let mut state = self.state();
        match state.connection.as_ref().map(|connection| connection.narrow(&filters)) {
            None | Some(Ok(()) | Err(ErrorCode::Closed)) => state.filters = Some(filters),
            Some(Err(error)) => return Err(error),
        }
        Ok(())
    }
}

#[async_trait::async_trait]
impl Pollable for OpenBus {
    async fn ready(&mut self) {
        // The next call reports any error. Connecting here would never finish for a guest that polls without waiting.
        let connection = self.state().connection.clone();
        if let Some(connection) = connection {
            connection.readable().await;
        }
    }
}

impl Host for Guest {}

impl HostCanBus for Guest {
    async fn open(&mut self, name: String) -> wasmtime::Result<Result<Resource<OpenBus>, OpenError>> {
        let opened = OpenBus::open(&self.devices, &name).await;
        self.push_resource(opened)
    }

    async fn receive(&mut self, this: Resource<OpenBus>) -> wasmtime::Result<Result<Option<Frame>, ErrorCode>> {
        let bus = self.get_resource(&this)?;
        Ok(bus.receive().await)
    }

    async fn send(&mut self, this: Resource<OpenBus>, frame: Frame) -> wasmtime::Result<Result<(), ErrorCode>> {
        let bus = self.get_resource(&this)?;
        Ok(bus.send(&frame).await)
    }

    async fn set_filters(
        &mut self,
        this: Resource<OpenBus>,
        filters: Vec<Filter>,
    ) -> wasmtime::Result<Result<(), ErrorCode>> {
        Ok(self.get_resource(&this)?.set_filters(filters))
    }

    async fn subscribe(&mut self, this: Resource<OpenBus>) -> wasmtime::Result<Resource<DynPollable>> {
        // Without a connection the pollable is always ready.
        let bus = self.get_resource(&this)?;
        let _ = bus.connect().await;

        let WasiCtxView { table, .. } = self.ctx();
        subscribe(table, this)
    }

    async fn drop(&mut self, this: Resource<OpenBus>) -> wasmtime::Result<()> {
        self.delete_resource(this)
    }
}
