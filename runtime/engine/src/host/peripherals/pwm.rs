//! PWM outputs (`husk:devices/pwm`).

use std::sync::Arc;

use wasmtime::component::Resource;

use super::Peripherals;
use super::bindings::claims::OpenError;
use super::bindings::pwm::{ErrorCode, Host, HostPwmChannel};
use super::claim::{Claims, Opened};
use super::hardware::{Driver, PwmChannel};
use super::peripheral::Kind;

#[derive(Clone)]
#[expect(unreachable_pub, reason = "re-exported by the generated bindings")]
pub struct Channel(Opened);

impl Channel {
    pub(super) fn open(claims: &Arc<Claims>, name: &str) -> Result<Self, OpenError> {
        Opened::find(claims, Kind::Pwm, name).map(Self).ok_or(OpenError::NotClaimed)
    }

    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut PwmChannel) -> Result<T, ErrorCode> + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let done = self.0.with(move |hardware| match &mut hardware.0 {
            Driver::Pwm(channel) => work(channel),
            _ => Err(ErrorCode::Other),
        });
        done.await.unwrap_or(Err(ErrorCode::Other))
    }

    pub(super) async fn max_duty(&self) -> Result<u16, ErrorCode> {
        self.with(|channel| Ok(channel.max())).await
    }

    pub(super) async fn set_duty(&self, duty: u16) -> Result<(), ErrorCode> {
        let set = move |channel: &mut PwmChannel| {
            if duty > channel.max() {
                return Err(ErrorCode::OutOfRange);
            }
            channel.set(duty).map_err(|_| ErrorCode::Other)
        };
        self.with(set).await
    }
}

impl Host for Peripherals<'_> {}

impl HostPwmChannel for Peripherals<'_> {
    async fn open(&mut self, name: String) -> wasmtime::Result<Result<Resource<Channel>, OpenError>> {
        let opened = Channel::open(self.devices, &name);
        self.push_resource(opened)
    }

    async fn max_duty(&mut self, this: Resource<Channel>) -> wasmtime::Result<Result<u16, ErrorCode>> {
        let channel = self.get_resource(&this)?;
        Ok(channel.max_duty().await)
    }

    async fn set_duty(&mut self, this: Resource<Channel>, duty: u16) -> wasmtime::Result<Result<(), ErrorCode>> {
        let channel = self.get_resource(&this)?;
        Ok(channel.set_duty(duty).await)
    }

    async fn drop(&mut self, this: Resource<Channel>) -> wasmtime::Result<()> {
        self.delete_resource(this)
    }
}
