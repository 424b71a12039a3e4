//! A serial cable at 115,200 baud between a gateway and its board, which can damage bytes and be cut.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use husk_mcu_wire::frame::{Frame, MAX_FRAME, Reader};
use husk_mcu_wire::node::{self, Request};
use husk_test_support::namespace::is_isolated;

use super::rig::Rig;
use crate::mcu::board::{Board, rng};

const BYTE_TIME: Duration = Duration::from_micros(87);

#[derive(Default)]
pub(super) struct State {
    /// Number of damaged bytes per thousand.
    pub(super) damage: usize,
    /// Delay of each write to the flash.
    pub(super) write_delay: Duration,
    /// Whether requests after version 2 become ones that the board refuses, as earlier firmware does.
    pub(super) is_version_2: bool,
    /// The offsets of the writes that the gateway has sent.
    pub(super) writes: Vec<u32>,
    gateway: Option<TcpStream>,
}

#[derive(Clone, Default)]
pub(super) struct Cable(Arc<Mutex<State>>);

impl Cable {
    /// Starts a board and a gateway on this cable. Returns `None` in the process that is not isolated.
    pub(super) fn connect(&self) -> Option<Rig> {
        if !is_isolated() {
            return None;
        }
        let (board, _) = Board::with_identity("");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut settings = board.settings();
        settings["nodes"][0]["device"] = format!("tcp:{}", listener.local_addr().expect("bound")).into();

        let cable = self.clone();
        let address = board.address();
        thread::spawn(move || {
            listener.incoming().map_while(Result::ok).for_each(|end| drop(cable.relay(&end, &address)))
        });
        Some(Rig::connect(board, &format!("microcontrollers: {settings}")))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("not poisoned")
    }

    /// Closes the gateway's current connection.
    pub(super) fn cut(&self) {
        self.state().gateway.take().expect("a connection").shutdown(Shutdown::Both).expect("closed");
    }

    fn relay(&self, gateway: &TcpStream, address: &str) -> io::Result<()> {
        let board = TcpStream::connect(address)?;
        self.state().gateway = Some(gateway.try_clone()?);

        thread::scope(|scope| {
            for (from, to) in [(gateway, &board), (&board, gateway)] {
                scope.spawn(move || {
                    drop(self.carry(from, to, std::ptr::eq(from, gateway)));
                    drop(to.shutdown(Shutdown::Both));
                });
            }
        });
        Ok(())
    }

    fn carry(&self, from: &TcpStream, mut to: &TcpStream, has_requests: bool) -> io::Result<()> {
        let mut reader = Reader::default();
        let mut random = rng();
        to.set_nodelay(true)?;

        for byte in io::BufReader::new(from).bytes() {
            let Some(mut frame) = reader.feed(byte?) else { continue };
            let mut state = self.state();
            let mut delay = Duration::ZERO;
            if state.is_version_2 && frame.version > node::VERSION {
                frame = Frame { version: u8::MAX, ..frame };
            }
            if has_requests && let Some(Request::Write { offset, .. }) = node::read(frame) {
                state.writes.push(offset);
                delay = state.write_delay;
            }

            let mut bytes = frame.write(&mut [0; MAX_FRAME]).expect("a frame").to_vec();
            for byte in &mut bytes {
                *byte ^= u8::from(random(1000) < state.damage) << random(8);
            }
            drop(state);

            thread::sleep(delay + BYTE_TIME * bytes.len() as u32);
            to.write_all(&bytes)?;
        }
        Ok(())
    }
}
