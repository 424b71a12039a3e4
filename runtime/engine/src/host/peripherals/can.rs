//! CAN buses (`husk:devices/can`).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wasmtime::component::Resource;
use wasmtime_wasi::p2::{DynPollable, Pollable, subscribe};

use super::Peripherals;
use super::bindings::can::{ErrorCode, Filter, Frame, Host, HostCanBus};
use super::bindings::claims::OpenError;
use super::can_connection::{Connection, check_filters};
use super::claim::{Claims, Opened};
use super::hardware::Driver;
use super::peripheral::Kind;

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
        let opened = Opened::find(claims, Kind::Can, name).ok_or(OpenError::NotClaimed)?;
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

        let connection = self.apply_filters().await?;
        Ok(self.state().connection.insert(connection).clone())
    }

    /// Returns the peripheral's current connection, after applying the handle's filters to it.
    async fn apply_filters(&self) -> Result<Arc<Connection>, ErrorCode> {
        let filters = self.state().filters.clone();
        let applied = self.opened.with(move |hardware| {
            let Driver::Can(connection) = &hardware.0 else { return Err(ErrorCode::Other) };
            filters.map_or(Ok(()), |filters| connection.narrow(&filters))?;
            Ok(connection.clone())
        });
        applied.await.unwrap_or(Err(ErrorCode::Closed))
    }

    /// Reports the cause of an error, and makes the operation after a `closed` error connect again.
    fn finish<T>(&self, result: Result<T, ErrorCode>) -> Result<T, ErrorCode> {
        if let Err(error) = &result {
            let mut state = self.state();
            self.opened.report(state.connection.as_ref().and_then(|connection| connection.cause.take()));
            state.connection.take_if(|_| *error == ErrorCode::Closed);
        }
        result
    }

    pub(super) async fn receive(&self) -> Result<Option<Frame>, ErrorCode> {
        self.finish(self.connect().await?.try_receive())
    }

    /// Waits until a frame or an error is available.
    pub(super) async fn readable(&self) -> Result<(), ErrorCode> {
        self.connect().await?.readable().await;
        Ok(())
    }

    pub(super) async fn send(&self, frame: &Frame) -> Result<(), ErrorCode> {
        self.finish(self.connect().await?.try_send(frame))
    }

    /// Sets the filters. While the interface is down, they are kept for the next connection.
    pub(super) async fn set_filters(&self, filters: Vec<Filter>) -> Result<(), ErrorCode> {
        check_filters(&filters)?;
        self.state().filters = Some(filters);

        match self.apply_filters().await {
            Ok(_) | Err(ErrorCode::Closed) => Ok(()),
            Err(error) => Err(error),
        }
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

impl Host for Peripherals<'_> {}

impl HostCanBus for Peripherals<'_> {
    async fn open(&mut self, name: String) -> wasmtime::Result<Result<Resource<OpenBus>, OpenError>> {
        let opened = OpenBus::open(self.devices, &name).await;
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
        let bus = self.get_resource(&this)?;
        Ok(bus.set_filters(filters).await)
    }

    async fn subscribe(&mut self, this: Resource<OpenBus>) -> wasmtime::Result<Resource<DynPollable>> {
        // Without a connection the pollable is always ready.
        let bus = self.get_resource(&this)?;
        let _ = bus.connect().await;

        let table = &mut *self.table;
        subscribe(table, this)
    }

    async fn drop(&mut self, this: Resource<OpenBus>) -> wasmtime::Result<()> {
        self.delete_resource(this)
    }
}
