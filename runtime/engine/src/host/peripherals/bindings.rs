//! Host bindings for components, generated from guest-sdk/wit/deps/devices.

mod generated {
    #![allow(missing_docs, unreachable_pub, reason = "generated")]
    wasmtime::component::bindgen!({
        path: "../../guest-sdk/wit",
        world: "husk:devices/guest",
        imports: { default: async | trappable },
        with: {
            "wasi:io/poll": wasmtime_wasi::p2::bindings::io::poll,
            "husk:devices/gpio.digital-out-pin": crate::host::peripherals::gpio::OutPin,
            "husk:devices/gpio.digital-in-pin": crate::host::peripherals::gpio::InPin,
            "husk:devices/gpio.edge-watch": crate::host::peripherals::gpio::Watch,
            "husk:devices/i2c.i2c": crate::host::peripherals::i2c::Bus,
            "husk:devices/spi.spi-device": crate::host::peripherals::spi::Selected,
            "husk:devices/pwm.pwm-channel": crate::host::peripherals::pwm::Channel,
            "husk:devices/adc.adc-channel": crate::host::peripherals::adc::Channel,
            "husk:devices/serial.serial-port": crate::host::peripherals::serial::OpenPort,
            "husk:devices/can.can-bus": crate::host::peripherals::can::OpenBus,
        },
    });
}

pub(super) use generated::husk::devices::{adc, can, claims, gpio, i2c, pwm, serial, spi};
