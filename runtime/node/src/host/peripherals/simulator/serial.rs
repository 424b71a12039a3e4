//! Simulated serial ports.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use husk_engine::{Hardware, serial_with_hang_up};
use husk_util::hex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Endpoint;
use super::link::{self, Link, Listener};
use super::monitor::Monitor;
use super::wire::{Wire, transfer_time};
use crate::host::peripherals::line::{FlowControl, LineSettings, Parity};

/// The size of a UART driver's transmit buffer, which is one page.
const TRANSMIT_BUFFER: usize = 4096;
/// The unread bytes that a terminal keeps. Without flow control, further ones are lost.
const RECEIVE_BUFFER: usize = 64 << 10;
/// The bytes by which a script can be ahead of the line. It is then slowed down, which also delays its replies.
const MAX_BACKLOG: usize = 64 << 10;
/// The bytes that a 16550 collects before it interrupts.
const RECEIVE_TRIGGER: usize = 8;

pub(super) fn open(endpoint: &Endpoint, baud_rate: u32, settings: &LineSettings) -> Result<Hardware, String> {
    let data_bits = settings.data_bits.unwrap_or(8);
    let parity_bits = u8::from(settings.parity.is_some_and(|parity| parity != Parity::None));
    let uart = Arc::new(Uart {
        byte_time: transfer_time((1 + data_bits + parity_bits + settings.stop_bits.unwrap_or(1)).into(), baud_rate),
        mask: u8::MAX >> 8_u8.saturating_sub(data_bits),
        flow_control: settings.flow_control.unwrap_or(FlowControl::None),
        outgoing: Wire::default(),
        incoming: Wire::default(),
        received: Arc::default(),
    });

    let link = endpoint.connect(Some(uart.clone()))?;

    let received = uart.received.clone();
    let hang_up = poll_fn(move |context| received.poll(context, &|received| received.is_closed).map(drop));
    let outgoing = uart.outgoing.clone();
    let drain = move || -> Pin<Box<dyn Future<Output = io::Result<()>> + Send>> {
        let outgoing = outgoing.clone();
        Box::pin(poll_fn(move |context| outgoing.poll_below(context, 1).map_ok(drop)))
    };
    Ok(serial_with_hang_up(Port { link, uart }, hang_up, Box::new(drain)))
}

struct Uart {
    byte_time: Duration,
    /// The bits of a byte that are transmitted.
    mask: u8,
    flow_control: FlowControl,
    outgoing: Wire,
    incoming: Wire,
    received: Arc<Monitor<Received>>,
}

#[derive(Default)]
struct Received {
    bytes: VecDeque<u8>,
    is_closed: bool,
}

impl Uart {
    /// Returns the bytes as they are on the wire, and the time that they take.
    fn frame(&self, bytes: &[u8]) -> (Vec<u8>, Duration) {
        let time = self.byte_time * u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        (bytes.iter().map(|byte| byte & self.mask).collect(), time)
    }
}

impl Listener for Uart {
    fn receive(&self, verb: &str, argument: &str) -> Result<(), &'static str> {
        let data = link::bytes(argument).filter(|_| verb == "data");
        let data = data.ok_or("a reply, or `data` and bytes as two hexadecimal digits each")?;

        self.incoming.wait_below(MAX_BACKLOG);
        for chunk in data.chunks(RECEIVE_TRIGGER) {
            let (bytes, time) = self.frame(chunk);
            let received = self.received.clone();
            let is_lossy = self.flow_control == FlowControl::None;

            let deliver = move || {
                drop(received.wait(&|it| is_lossy || it.is_closed || it.bytes.len() < RECEIVE_BUFFER));
                let mut received = received.update();
                if received.bytes.len() < RECEIVE_BUFFER {
                    received.bytes.extend(bytes);
                }
            };
            self.incoming.push(chunk.len(), time, Box::new(deliver));
        }
        Ok(())
    }

    fn close(&self) {
        self.received.update().is_closed = true;
        self.incoming.cut();
        self.outgoing.cut();
    }
}

struct Port {
    link: Arc<Link>,
    uart: Arc<Uart>,
}

impl AsyncRead for Port {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        drop(ready!(self.uart.received.poll(context, &|received| received.is_closed || !received.bytes.is_empty())));

        let mut received = self.uart.received.update();
        let length = received.bytes.len().min(buffer.remaining());
        received.bytes.drain(..length).for_each(|byte| buffer.put_slice(&[byte]));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Port {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let room = ready!(self.uart.outgoing.poll_below(context, TRANSMIT_BUFFER))?;
        let (bytes, time) = self.uart.frame(&data[..data.len().min(room)]);
        let connection = self.link.share();

        let request = format!("data {}", hex(&bytes));
        self.uart.outgoing.push(bytes.len(), time, Box::new(move || drop(connection.call(&request))));
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        self.uart.outgoing.drain_before_closing();
    }
}
