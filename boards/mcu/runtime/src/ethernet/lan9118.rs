//! The LAN9118 Ethernet controller of the MPS2 boards.

use super::Nic;
use crate::Register;

// Offsets of the registers.
const RX_DATA: usize = 0x00;
const TX_DATA: usize = 0x20;
const RX_STATUS: usize = 0x40;
const TX_STATUS: usize = 0x48;
const TX_CFG: usize = 0x70;
const RX_FIFO_INF: usize = 0x7c;
const TX_FIFO_INF: usize = 0x80;
const MAC_CSR_CMD: usize = 0xa4;
const MAC_CSR_DATA: usize = 0xa8;

// Indexes of the MAC's own registers.
const MAC_CR: u32 = 1;
const ADDRH: u32 = 2;
const ADDRL: u32 = 3;

const CSR_BUSY: u32 = 1 << 31;
const TX_ON: u32 = 1 << 1;
const RX_AND_TX_ENABLED: u32 = 1 << 2 | 1 << 3;
const FIRST_AND_LAST_SEGMENT: u32 = 1 << 13 | 1 << 12;
const RX_ERROR: u32 = 1 << 15;
/// Size of the checksum that ends a received frame, and of the two commands that precede a sent one, in bytes.
const CHECKSUM: usize = 4;
const COMMANDS: usize = 8;

/// The controller.
pub struct Lan9118(usize);

impl Lan9118 {
    /// Returns the controller at this address.
    ///
    /// # Safety
    /// The board must have one there, which nothing else uses.
    pub const unsafe fn at(address: usize) -> Self {
        Self(address)
    }

    fn register(&self, offset: usize) -> Register<u32> {
        // SAFETY: guaranteed by the caller of `at`.
        unsafe { Register::at(self.0 + offset) }
    }

    fn write_mac(&self, index: u32, value: u32) {
        self.register(MAC_CSR_DATA).write(value);
        self.register(MAC_CSR_CMD).write(CSR_BUSY | index);
        while self.register(MAC_CSR_CMD).read() & CSR_BUSY != 0 {}
    }

    /// Returns the number of status words in one of the two FIFOs.
    fn statuses(&self, information: usize) -> u32 {
        self.register(information).read() >> 16 & 0xff
    }
}

impl Nic for Lan9118 {
    fn start(&mut self, [a, b, c, d, e, f]: [u8; 6]) {
        self.write_mac(ADDRL, u32::from_le_bytes([a, b, c, d]));
        self.write_mac(ADDRH, u32::from_le_bytes([e, f, 0, 0]));
        self.write_mac(MAC_CR, RX_AND_TX_ENABLED);
        self.register(TX_CFG).write(TX_ON);
    }

    fn receive(&mut self, packet: &mut [u8]) -> Option<usize> {
        let status = (self.statuses(RX_FIFO_INF) > 0).then(|| self.register(RX_STATUS).read())?;
        let length = (status >> 16 & 0x3fff) as usize;

        // A frame that is too long is read as well, which removes it.
        let mut words = packet.as_chunks_mut().0.iter_mut();
        for _ in 0..length.div_ceil(4) {
            let word = self.register(RX_DATA).read().to_le_bytes();
            words.next().into_iter().for_each(|place| *place = word);
        }
        length.checked_sub(CHECKSUM).filter(|_| status & RX_ERROR == 0 && length <= packet.len())
    }

    fn send(&mut self, packet: &[u8]) {
        for _ in 0..self.statuses(TX_FIFO_INF) {
            self.register(TX_STATUS).read();
        }
        if ((self.register(TX_FIFO_INF).read() & 0xffff) as usize) < COMMANDS + packet.len().next_multiple_of(4) {
            return;
        }

        self.register(TX_DATA).write(FIRST_AND_LAST_SEGMENT | packet.len() as u32);
        self.register(TX_DATA).write(packet.len() as u32);
        for bytes in packet.chunks(4) {
            self.register(TX_DATA).write(bytes.iter().rfold(0, |word, byte| word << 8 | u32::from(*byte)));
        }
    }
}
