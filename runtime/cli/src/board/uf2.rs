//! The USB Flashing Format, in which the boot ROM of an RP2350 accepts a flash image as a file on a USB drive.

use anyhow::{Result, ensure};
use husk_mcu_wire::{Board, RP2350};

const BLOCK_BYTES: usize = 512;
const HEADER_BYTES: usize = 32;
/// Number of bytes of the image in each block. The boot ROM accepts only whole pages of the flash.
const PAGE_BYTES: usize = 256;

const START_MAGIC: [u32; 2] = [0x0a32_4655, 0x9e5d_5157];
const END_MAGIC: u32 = 0x0ab1_6f30;
const HAS_FAMILY: u32 = 0x2000;

/// The family of programs that run on the Arm cores of an RP2350, in the Secure state.
const RP2350_FAMILY: u32 = 0xe48b_ff59;
const RP2350_FLASH: usize = 0x1000_0000;

/// Converts a flash image to UF2. Erased pages are included, so that they replace the state of an earlier firmware.
pub(super) fn encode(board: &Board, flash: &[u8]) -> Result<Vec<u8>> {
    ensure!(*board == RP2350, "{} cannot be flashed with a UF2 file; use an output file that ends in .bin", board.name);

    let pages = flash.chunks(PAGE_BYTES);
    let count = pages.len();
    Ok(pages.enumerate().flat_map(|(index, page)| block(index, count, page)).collect())
}

/// Returns the flash image in a file from [`encode`]. Any other file is returned unchanged.
pub(super) fn decode(file: Vec<u8>) -> Vec<u8> {
    if !file.starts_with(&START_MAGIC[0].to_le_bytes()) {
        return file;
    }
    file.as_chunks::<BLOCK_BYTES>().0.iter().flat_map(|block| &block[HEADER_BYTES..][..PAGE_BYTES]).copied().collect()
}

fn block(index: usize, count: usize, page: &[u8]) -> Vec<u8> {
    let position = [RP2350_FLASH + index * PAGE_BYTES, PAGE_BYTES, index, count].map(|field| field as u32);
    let header = [&START_MAGIC[..], &[HAS_FAMILY], &position, &[RP2350_FAMILY]].concat();
    let mut block: Vec<u8> = header.into_iter().flat_map(u32::to_le_bytes).collect();

    block.extend(page);
    block.resize(block.len() + PAGE_BYTES - page.len(), 0xff);

    block.resize(BLOCK_BYTES - size_of_val(&END_MAGIC), 0);
    block.extend(END_MAGIC.to_le_bytes());
    block
}

#[cfg(test)]
mod tests {
    use husk_mcu_wire::NETDUINOPLUS2;

    use super::*;

    #[test]
    fn each_page_becomes_a_block() {
        let flash = [&[1; 256][..], &[0xff; 256], &[2; 3]].concat();
        let file = encode(&RP2350, &flash).expect("a supported board");
        let blocks: Vec<_> = file.chunks(512).collect();
        assert_eq!(file.len(), 3 * 512);

        let header = b"UF2\nWQ]\x9e\0\x20\0\0\0\x02\0\x10\0\x01\0\0\x02\0\0\0\x03\0\0\0\x59\xff\x8b\xe4";
        assert_eq!(blocks[2][..32], *header);
        assert!(blocks.iter().all(|block| block[288..] == [&[0; 220][..], b"0o\xb1\n"].concat()));

        let contents: Vec<u8> = blocks.iter().flat_map(|block| &block[32..288]).copied().collect();
        assert_eq!(contents, [flash, vec![0xff; 253]].concat());
        assert_eq!(decode(file), contents);
    }

    #[test]
    fn other_boards_are_rejected() {
        assert!(encode(&NETDUINOPLUS2, &[0]).is_err_and(|error| error.to_string().starts_with("netduinoplus2 cannot")));
    }
}
