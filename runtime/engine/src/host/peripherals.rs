//! Peripherals that containers claim: GPIO pins, I2C and SPI buses, PWM outputs, ADC channels, serial ports
//! and CAN buses (RES-14).
//!
//! A [`Peripheral`] is a name and a function that opens its [`Hardware`], which can be any implementation of the
//! embedded-hal 1.0 traits. A container has exclusive use of those in
//! [`ContainerConfig::devices`](crate::ContainerConfig::devices) for its lifetime. When it exits, for any reason, they
//! return to their safe state.
//!
//! Hardware calls block and cannot be cancelled. They run on blocking threads, one at a time per peripheral, so a hung
//! bus stalls only its own container. If the container is killed, its call continues in the background.

mod adc;
mod bindings;
mod can;
mod can_connection;
mod cause;
mod claim;
mod gpio;
mod hardware;
mod i2c;
mod modules;
mod peripheral;
pub(crate) mod poll_file;
mod port;
mod pwm;
mod serial;
mod spi;

use std::sync::Arc;

use wasmtime::component::{HasData, Linker, Resource, ResourceTable};

pub use self::cause::{note_failure, note_warning};
pub use self::claim::ClaimError;
pub(crate) use self::claim::Claims;
pub use self::gpio::{Change, EdgeError, Edges};
pub use self::hardware::{Adc, Hardware, Output, Sample, open_drain, serial_with_hang_up, with_connection_check};
pub(crate) use self::modules::add_to_modules;
pub use self::peripheral::{Kind, Peripheral, Unusable};
pub use self::port::Drain;

/// The items with which a node provides CAN buses.
pub mod can_driver {
    pub use super::bindings::can::{ErrorCode, Filter, Frame, FrameKind};
    pub use super::can_connection::{MAX_NODE_FILTERS, Permissions, Socket};
    pub use super::hardware::can_hardware as hardware;
}

/// The state that the peripheral functions of one instance use.
pub(crate) struct Peripherals<'a> {
    pub(crate) table: &'a mut ResourceTable,
    pub(crate) devices: &'a Arc<Claims>,
}

/// Store data that has the state of the peripheral functions.
pub(crate) trait PeripheralsView: Send + 'static {
    fn peripherals(&mut self) -> Peripherals<'_>;
}

struct HasPeripherals;

impl HasData for HasPeripherals {
    type Data<'a> = Peripherals<'a>;
}

/// Adds the peripheral interfaces to the component linker.
pub(crate) fn add_to_components<G: PeripheralsView>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    bindings::claims::add_to_linker::<G, HasPeripherals>(linker, G::peripherals)?;
    bindings::gpio::add_to_linker::<G, HasPeripherals>(linker, G::peripherals)?;
    bindings::i2c::add_to_linker::<G, HasPeripherals>(linker, G::peripherals)?;
    bindings::spi::add_to_linker::<G, HasPeripherals>(linker, G::peripherals)?;
    bindings::pwm::add_to_linker::<G, HasPeripherals>(linker, G::peripherals)?;
    bindings::adc::add_to_linker::<G, HasPeripherals>(linker, G::peripherals)?;
    bindings::can::add_to_linker::<G, HasPeripherals>(linker, G::peripherals)?;
    bindings::serial::add_to_linker::<G, HasPeripherals>(linker, G::peripherals)
}

impl bindings::claims::Host for Peripherals<'_> {
    async fn names(&mut self) -> wasmtime::Result<Vec<String>> {
        Ok(self.devices.names())
    }
}

impl Peripherals<'_> {
    /// Stores a successfully opened resource in the table and returns its handle.
    fn push_resource<T: Send + 'static, E>(
        &mut self,
        opened: Result<T, E>,
    ) -> wasmtime::Result<Result<Resource<T>, E>> {
        Ok(match opened {
            Ok(opened) => Ok(self.table.push(opened)?),
            Err(error) => Err(error),
        })
    }

    /// Returns a clone of the resource for a handle.
    fn get_resource<T: Clone + 'static>(&mut self, handle: &Resource<T>) -> wasmtime::Result<T> {
        Ok(self.table.get(handle)?.clone())
    }

    fn delete_resource<T: 'static>(&mut self, handle: Resource<T>) -> wasmtime::Result<()> {
        self.table.delete(handle)?;
        Ok(())
    }
}
