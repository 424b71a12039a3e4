# The pins and buses of a Raspberry Pi Pico 2, for `husk board image --devices`.
husk:
  devices:
    gpio.husk.dev/relay: {line: GP14, direction: output, activeLow: true}
    gpio.husk.dev/door: {line: GP15, direction: input, bias: pullUp}
    i2c.husk.dev/air: {scl: GP5, sda: GP4, addresses: [0x48]}
    spi.husk.dev/display: {sck: GP18, mosi: GP19, miso: GP16, cs: GP17, mode: 3, maxSpeedHz: 100000}
    adc.husk.dev/light: {channel: GP26}
    serial.husk.dev/meter: {tx: GP8, rx: GP9, baudRate: 19200, parity: even}
