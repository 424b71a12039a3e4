//! QEMU's GDB stub, used to inject faults into the unmodified release firmware.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use husk_mcu_wire::Slot;

use crate::mcu::board::{Board, MACHINE, board_type};

/// Fault to inject into the CPU.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    IllegalInstruction,
    /// Pushes this many bytes onto the stack, then executes an illegal instruction.
    Push {
        bytes: u32,
    },
    Hang,
}

/// A debugger connection. The board is halted while it exists.
pub(crate) struct Debugger(BufReader<UnixStream>);

fn is_arm() -> bool {
    board_type().architecture == "arm"
}

impl Debugger {
    /// Halts the board at a point where its stack pointer satisfies the predicate and no interrupt handler is running.
    pub(crate) fn stop(board: &Board, predicate: impl Fn(u32) -> bool) -> Self {
        let mut debugger = Self(BufReader::new(UnixStream::connect(board.path("debugger")).expect("a debugger")));
        debugger.receive();
        // The stub allows access to single registers only after the client has read the target description.
        debugger.request("qXfer:features:read:target.xml:0,fff");
        for _ in 0..10_000 {
            // Register 25 is Arm's xPSR, whose low nine bits are the number of the active exception.
            let is_handler = is_arm() && debugger.register(25) & 0x1ff != 0;
            if !is_handler && predicate(debugger.stack_pointer()) {
                return debugger;
            }
            debugger.send("c");
            std::thread::sleep(Duration::from_millis(3));
            debugger.0.get_mut().write_all(&[3]).expect("stopped");
            debugger.receive();
        }
        panic!("the board never reached the wanted state");
    }

    fn stack_pointer(&mut self) -> u32 {
        self.register(if is_arm() { 13 } else { 2 })
    }

    /// Writes the code for the fault into the unused slot and resumes execution there.
    pub(crate) fn inject(mut self, fault: Fault) {
        let code = match (fault, is_arm()) {
            (Fault::IllegalInstruction, true) => "00de",
            (Fault::IllegalInstruction, false) => "0000",
            // 1: push {r0}; subs r0, #4; bne 1b; udf
            (Fault::Push { .. }, true) => "01b40438fcd100de",
            // 1: addi sp, sp, -4; sw a0, (sp); addi a0, a0, -4; bnez a0, 1b; unimp
            (Fault::Push { .. }, false) => "71112ac071156dfd0000",
            // Enable interrupts; 1: sleep; jump to 1
            (Fault::Hang, true) => "62b630bffde7",
            (Fault::Hang, false) => "7360043073005010f5bf",
        };
        let address = MACHINE["flash"].as_u64().expect("an address") as u32
            + board_type().slot(Slot::B).start as u32
            + 256 * code.len() as u32;
        assert_eq!(self.request(&format!("M{address:x},{:x}:{code}", code.len() / 2)), "OK");
        let count = if let Fault::Push { bytes } = fault { bytes } else { 0 };
        // Set the program counter and the byte count (`r0` or `a0`), and on Arm the Thumb bit of xPSR.
        let registers: &[_] =
            if is_arm() { &[(15, address), (0, count), (25, 1 << 24)] } else { &[(32, address), (10, count)] };
        for (register, value) in registers {
            assert_eq!(self.request(&format!("P{register:x}={:08x}", value.swap_bytes())), "OK");
        }
    }

    fn register(&mut self, number: u8) -> u32 {
        u32::from_str_radix(&self.request(&format!("p{number:x}")), 16).expect("a register").swap_bytes()
    }

    fn request(&mut self, packet: &str) -> String {
        self.send(packet);
        self.receive()
    }

    fn send(&mut self, packet: &str) {
        let sum = packet.bytes().fold(0, u8::wrapping_add);
        self.0.get_mut().write_all(format!("+${packet}#{sum:02x}").as_bytes()).expect("said");
    }

    fn receive(&mut self) -> String {
        let mut packet = Vec::new();
        self.0.skip_until(b'$').and_then(|_| self.0.read_until(b'#', &mut packet)).expect("heard");
        packet.pop();
        String::from_utf8_lossy(&packet).into_owned()
    }
}

impl Drop for Debugger {
    fn drop(&mut self) {
        self.request("D");
    }
}
