//! Drives pins and buses as its arguments specify, to test a board's peripherals and a pod's access to them.
//!
//! It does not import the signal functions, so a stop signal terminates it through the default disposition.

#![forbid(unsafe_code)]

mod args;
mod bus;
mod can;
mod end;
mod poll;

use std::io::Write as _;
use std::time::{Duration, Instant};

use embedded_hal::delay::DelayNs as _;
use embedded_hal::digital::{InputPin as _, OutputPin as _, PinState, StatefulOutputPin as _};
use embedded_hal::pwm::SetDutyCycle as _;
use husk_guest::devices::{self, Adc, Delay, Edge, Input, Output, Pwm, Serial};

use args::Args;

const USAGE: &str = "\
usage: device-tool COMMAND...  run the commands in order until one fails
  names                        list the peripherals that the container claims
  set PIN high|low             drive a pin
  get PIN                      print the level of an input, or the driven level of an output
  edges PIN COUNT TIME         print COUNT edges of a pin; fail if none occurs for TIME
  i2c BUS ADDRESS STEP...      a transaction: w0102 writes bytes, r2 reads 2 bytes
  spi DEVICE STEP...           the same; x0102 writes and reads at the same time, d5 waits 5 microseconds
  pwm CHANNEL PERCENT          set the duty cycle
  adc CHANNEL                  print a sample, raw and scaled
  await CHANNEL RAW            sleep until the ADC reads RAW or more
  send PORT TEXT               send a line over a serial port
  receive PORT COUNT TIME      print COUNT bytes from a serial port; fail if none arrives for TIME
  flush PORT                   wait until a serial port has transmitted everything
  can-send BUS FRAME...        send CAN frames: 123#0102, 18FEF100#01 (extended), 123#R2 (remote), 123##10102 (FD)
  can-count BUS FRAME PERIOD   send FRAME every PERIOD, forever, and add 1 to its data each time
  can-receive BUS COUNT TIME [ID:MASK...]   print COUNT matching frames; fail if none arrives for TIME
  poll RESOURCE TIME           wait with poll(2) for input on a serial port or CAN bus, such as can.husk.dev/bus0
  delay COUNT ns|us|ms         wait as a driver does, and print how many nanoseconds that took
  say TEXT                     print TEXT
  sleep TIME                   500ms, 30s, 1m30s
  exit CODE | panic | out-of-memory | loop | forever   how to terminate (default: exit 0)";

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let code = run(&mut Args::new(&words)).unwrap_or_else(|message| {
        eprintln!("device-tool: {message}");
        1
    });
    husk_guest::exit(code)
}

fn run(words: &mut Args<'_>) -> Result<u8, String> {
    let Some(first) = words.next() else { return Err(format!("nothing to do\n{USAGE}")) };
    let mut command = first;
    loop {
        match command {
            "names" => devices::names().iter().for_each(|name| println!("{name}")),
            "set" => set(words.require("a pin")?, words.require("high or low")?)?,
            "get" => get(words.require("a pin")?)?,
            "edges" => edges(words.require("a pin")?, words.number("a count")?, words.time()?)?,
            "i2c" => bus::i2c(words)?,
            "spi" => bus::spi(words)?,
            "pwm" => {
                let mut channel = Pwm::open(words.require("a channel")?).map_err(error_text)?;
                let percent = u8::try_from(words.number("a percentage")?).map_err(error_text)?;
                if percent > 100 {
                    return Err(format!("{percent} % is not a valid duty cycle: use 0 to 100"));
                }
                channel.set_duty_cycle_percent(percent).map_err(error_text)?;
            }
            "adc" => {
                let sample = Adc::open(words.require("a channel")?).map_err(error_text)?.read().map_err(error_text)?;
                println!("{} {}", sample.raw, sample.scaled);
            }
            "await" => {
                let mut channel = Adc::open(words.require("a channel")?).map_err(error_text)?;
                let threshold = i64::from(words.number("a raw value")?);
                while i64::from(channel.read().map_err(error_text)?.raw) < threshold {
                    std::thread::sleep(Duration::from_millis(20));
                }
            }
            "send" => {
                let mut port = Serial::open(words.require("a port")?).map_err(error_text)?;
                writeln!(port, "{}", words.require("a text")?).map_err(error_text)?;
            }
            "receive" => receive(words.require("a port")?, words.number("a count")?, words.time()?)?,
            "flush" => Serial::open(words.require("a port")?).map_err(error_text)?.flush().map_err(error_text)?,
            "can-send" => can::send(words)?,
            "can-count" => can::count(words)?,
            "can-receive" => can::receive(words)?,
            "poll" => poll::run(words.require("a resource name")?, words.time()?)?,
            "delay" => delay(words.number("a count")?, words.require("a unit")?)?,
            "say" => println!("{}", words.require("a text")?),
            "sleep" => std::thread::sleep(words.time()?),
            "--help" => println!("{USAGE}"),
            other => {
                return end::run(other, words).unwrap_or_else(|| Err(format!("{other}: unknown command\n{USAGE}")));
            }
        }
        match words.next() {
            Some(next) => command = next,
            None => return Ok(0),
        }
    }
}

fn error_text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

fn set(pin: &str, state: &str) -> Result<(), String> {
    let state = match state {
        "high" => PinState::High,
        "low" => PinState::Low,
        other => return Err(format!("'{other}' is not a valid pin state: use high or low")),
    };
    Output::open(pin).map_err(error_text)?.set_state(state).map_err(error_text)
}

fn get(pin: &str) -> Result<(), String> {
    let is_high = match Output::open(pin) {
        Ok(mut pin) => pin.is_set_high(),
        Err(_) => Input::open(pin).map_err(error_text)?.is_high(),
    };
    println!("{}", if is_high.map_err(error_text)? { "high" } else { "low" });
    Ok(())
}

fn edges(pin: &str, count: u32, timeout: Duration) -> Result<(), String> {
    let mut pin = Input::open(pin).map_err(error_text)?;
    // Start watching before printing `watching`, which is the cue for whatever drives the pin.
    let first = pin.wait_for_edge(Some(Duration::ZERO)).map_err(error_text)?;
    println!("watching");
    let mut edge = first;
    let mut seen = 0;
    while seen < count {
        match edge {
            Some(Edge::Rising) => println!("rising"),
            Some(Edge::Falling) => println!("falling"),
            None => {}
        }
        seen += u32::from(edge.is_some());
        if seen < count {
            edge = pin.wait_for_edge(Some(timeout)).map_err(error_text)?;
            if edge.is_none() {
                return Err(format!("no edge within {timeout:?}"));
            }
        }
    }
    Ok(())
}

fn delay(count: u32, unit: &str) -> Result<(), String> {
    let started = Instant::now();
    match unit {
        "ns" => Delay.delay_ns(count),
        "us" => Delay.delay_us(count),
        "ms" => Delay.delay_ms(count),
        other => return Err(format!("'{other}' is not a valid delay unit: use ns, us or ms")),
    }
    println!("{}", started.elapsed().as_nanos());
    Ok(())
}

fn receive(port: &str, count: u32, timeout: Duration) -> Result<(), String> {
    let mut port = Serial::open(port).map_err(error_text)?;
    let mut bytes = Vec::new();
    let mut buffer = [0; 256];
    while bytes.len() < count as usize {
        let remaining = buffer.len().min(count as usize - bytes.len());
        match port.read_for(&mut buffer[..remaining], Some(timeout)).map_err(error_text)? {
            0 => return Err(format!("no data received within {timeout:?}")),
            read => bytes.extend(&buffer[..read]),
        }
    }
    println!("{}", String::from_utf8_lossy(&bytes).trim_end());
    Ok(())
}
