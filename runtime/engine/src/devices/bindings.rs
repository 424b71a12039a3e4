//! Host bindings for components, generated from guest-sdk/wit/deps/devices.

mod generated {
    #![allow(missing_docs, unreachable_pub, reason = "generated")]
    wasmtime::component::bindgen!({
        path: "../../guest-sdk/wit",
        world: "husk:devices/guest",
        imports: { default: async | trappable },
        with: {
            "wasi:io/poll": wasmtime_wasi::p2::bindings::io::poll,
            "husk:devices/gpio.digital-out-pin": crate::devices::gpio::OutPin,
            "husk:devices/gpio.digital-in-pin": crate::devices::gpio::InPin,
            "husk:devices/gpio.edge-watch": crate::devices::gpio::Watch,
            "husk:devices/i2c.i2c": crate::devices::i2c::Bus,
            "husk:devices/spi.spi-device": crate::devices::spi::Selected,
            "husk:devices/pwm.pwm-channel": crate::devices::pwm::Channel,
            "husk:devices/adc.adc-channel": crate::devices::adc::Channel,
            "husk:devices/serial.serial-port": crate::devices::serial::OpenPort,
            "husk:devices/can.can-bus": crate::devices::can::OpenBus,
        },
    });
}

pub(super) use generated::husk::devices::{adc, can, claims, gpio, i2c, pwm, serial, spi};
