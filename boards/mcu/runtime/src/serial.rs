//! The serial port of guests: two queues that an interrupt handler serves, so that other pods run during a transfer.

mod cmsdk;
mod stm32;

use alloc::boxed::Box;
use core::cell::RefCell;

use critical_section::{Mutex, with};
use heapless::Deque;
use husk_mcu::{Overrun, Port};

pub use self::cmsdk::CmsdkUart;
pub use self::stm32::Stm32Usart;

/// A configured UART whose receive interrupt is enabled. No method waits.
pub trait Uart {
    /// Returns the next received byte, or reports a loss. A byte with a parity error is 0, as on Linux.
    fn read(&mut self) -> Option<Result<u8, Overrun>>;

    /// Starts to send a byte, or returns `false` and raises the interrupt when it can. `None` means that the queue is empty.
    fn write(&mut self, byte: Option<u8>) -> bool;

    /// Returns whether the last byte has been transmitted.
    fn is_idle(&self) -> bool;
}

/// A [`Uart`] with a queue of `N` bytes in each direction. The queues are on the agent's heap, so that a board without a
/// serial port spends no memory on them.
pub struct Buffered<U, const N: usize>(Mutex<RefCell<Option<Box<State<U, N>>>>>);

struct State<U, const N: usize> {
    uart: U,
    received: Deque<u8, N>,
    unsent: Deque<u8, N>,
    /// Whether bytes after those in `received` were lost. No more are accepted until that has been reported.
    has_gap: bool,
}

impl<U: Uart, const N: usize> Buffered<U, N> {
    /// Returns a port without a UART.
    pub const fn closed() -> Self {
        Self(Mutex::new(RefCell::new(None)))
    }

    /// Starts to serve the UART that `start` returns. Interrupts are masked meanwhile.
    pub fn open(&self, start: impl FnOnce() -> U) -> &dyn Port {
        with(|cs| {
            let state = State { uart: start(), received: Deque::new(), unsent: Deque::new(), has_gap: false };
            *self.0.borrow_ref_mut(cs) = Some(Box::new(state));
        });
        self
    }

    /// Exchanges bytes with the UART. Call this from its interrupt.
    pub fn serve(&self) {
        self.access(|state| {
            while let Some(byte) = state.uart.read() {
                state.has_gap = state.has_gap || !byte.is_ok_and(|byte| state.received.push_back(byte).is_ok());
            }

            while state.uart.write(state.unsent.front().copied()) {
                state.unsent.pop_front();
            }
        });
    }

    fn access<T: Default>(&self, operation: impl FnOnce(&mut State<U, N>) -> T) -> T {
        with(|cs| self.0.borrow_ref_mut(cs).as_deref_mut().map(operation).unwrap_or_default())
    }
}

// Interrupts are masked for only one byte at a time, because the console's UART may have no FIFO.
impl<U: Uart, const N: usize> Port for Buffered<U, N> {
    fn read(&self, buffer: &mut [u8]) -> Result<usize, Overrun> {
        if self.access(|state| state.received.is_empty() && core::mem::take(&mut state.has_gap)) {
            return Err(Overrun);
        }

        for (count, place) in buffer.iter_mut().enumerate() {
            let Some(byte) = self.access(|state| state.received.pop_front()) else { return Ok(count) };
            *place = byte;
        }
        Ok(buffer.len())
    }

    fn write(&self, bytes: &[u8]) -> usize {
        let rejected = bytes.iter().position(|byte| self.access(|state| state.unsent.push_back(*byte).is_err()));
        self.serve();
        rejected.unwrap_or(bytes.len())
    }

    fn is_drained(&self) -> bool {
        self.access(|state| state.unsent.is_empty() && state.uart.is_idle())
    }

    fn discard(&self) {
        self.access(|state| {
            state.received.clear();
            state.has_gap = false;
        });
    }
}
