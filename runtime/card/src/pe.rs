//! Adds sections and a signature to a UEFI program, which is a PE32+ file.

use std::ops::Range;

use sha2::{Digest as _, Sha256};

/// Offsets from the signature `PE`.
const SECTION_COUNT: usize = 6;
const OPTIONAL_SIZE: usize = 20;
const OPTIONAL: usize = 24;
const IMAGE_SIZE: usize = OPTIONAL + 56;
const HEADERS_SIZE: usize = OPTIONAL + 60;
const CHECKSUM: usize = OPTIONAL + 64;
const CERTIFICATES: usize = OPTIONAL + 144;
const PE32_PLUS: usize = 0x20b;

const SECTION_SIZE: usize = 40;
/// Alignment of added sections in the file. In memory they get that of the largest page.
const FILE_ALIGNMENT: usize = 512;
const MEMORY_ALIGNMENT: usize = 64 << 10;
/// `IMAGE_SCN_CNT_INITIALIZED_DATA` and `IMAGE_SCN_MEM_READ`.
const READ_ONLY_DATA: usize = 0x4000_0040;

/// A program whose headers have been checked.
pub(crate) struct Program {
    bytes: Vec<u8>,
    /// Offset of the signature `PE`.
    start: usize,
}

fn number(bytes: &[u8], offset: usize, size: usize) -> Option<usize> {
    Some(
        bytes
            .get(offset..offset.checked_add(size)?)?
            .iter()
            .rev()
            .fold(0, |number, byte| (number << 8) | usize::from(*byte)),
    )
}

/// Returns the content of a program's section.
pub fn section(program: &[u8], name: &str) -> Option<Vec<u8>> {
    let program = Program::parse(program.to_vec())?;
    let has_name = |header: &usize| program.bytes[*header..][..8] == *format!("{name:\0<8}").as_bytes();
    let header = program.section_headers().find(has_name)?;
    program.bytes.get(program.content(header)).map(<[u8]>::to_vec)
}

impl Program {
    pub(crate) fn parse(bytes: Vec<u8>) -> Option<Self> {
        let start = number(&bytes, 60, 4).filter(|_| bytes.starts_with(b"MZ"))?;
        let is_64_bit = bytes.get(start..)?.starts_with(b"PE\0\0") && number(&bytes, start + OPTIONAL, 2)? == PE32_PLUS;
        number(&bytes, start + CERTIFICATES, 8).filter(|_| is_64_bit)?;

        let program = Self { bytes, start };
        let is_inside = |header: usize| {
            header + SECTION_SIZE <= program.bytes.len() && program.content(header).end <= program.bytes.len()
        };
        let is_complete =
            program.section_headers().all(is_inside) && program.field(HEADERS_SIZE, 4) <= program.bytes.len();
        is_complete.then_some(program)
    }

    fn field(&self, offset: usize, size: usize) -> usize {
        number(&self.bytes, self.start + offset, size).unwrap_or_default()
    }

    fn set_field(&mut self, offset: usize, size: usize, value: usize) {
        self.bytes[self.start + offset..][..size].copy_from_slice(&(value as u64).to_le_bytes()[..size]);
    }

    fn section_header(&self, index: usize) -> usize {
        self.start + OPTIONAL + self.field(OPTIONAL_SIZE, 2) + index * SECTION_SIZE
    }

    fn section_headers(&self) -> impl Iterator<Item = usize> {
        (0..self.field(SECTION_COUNT, 2)).map(|index| self.section_header(index))
    }

    fn content(&self, header: usize) -> Range<usize> {
        let [size, offset] = [16, 20].map(|field| number(&self.bytes, header + field, 4).unwrap_or_default());
        offset..offset.saturating_add(size)
    }

    /// Removes what follows the last section: symbols, and any signature.
    pub(crate) fn trim(&mut self) {
        let end = self.section_headers().map(|header| self.content(header).end).max();
        self.bytes.truncate(end.unwrap_or(0).max(self.field(HEADERS_SIZE, 4)));
        self.bytes.resize(self.bytes.len().next_multiple_of(8), 0);

        // The offset and the size of the symbol table, and the fields that a signature does not cover.
        for (offset, size) in [(12, 8), (CHECKSUM, 4), (CERTIFICATES, 8)] {
            self.set_field(offset, size, 0);
        }
    }

    /// Appends a section with data to a trimmed program. Returns false if there is no room for another header.
    #[must_use]
    pub(crate) fn add_section(&mut self, name: &str, content: &[u8]) -> bool {
        let count = self.field(SECTION_COUNT, 2);
        let header = self.section_header(count);
        if header + SECTION_SIZE > self.field(HEADERS_SIZE, 4) {
            return false;
        }

        let offset = self.bytes.len().next_multiple_of(FILE_ALIGNMENT);
        let size = content.len().next_multiple_of(FILE_ALIGNMENT);
        let address = self.field(IMAGE_SIZE, 4).next_multiple_of(MEMORY_ALIGNMENT);
        let fields = [size, address, size, offset, 0, 0, 0, READ_ONLY_DATA].map(|field| (field as u32).to_le_bytes());
        self.bytes[header..][..8].copy_from_slice(format!("{name:\0<8}").as_bytes());
        self.bytes[header + 8..][..32].copy_from_slice(fields.as_flattened());
        self.set_field(SECTION_COUNT, 2, count + 1);
        self.set_field(IMAGE_SIZE, 4, (address + size).next_multiple_of(MEMORY_ALIGNMENT));

        self.bytes.resize(offset, 0);
        self.bytes.extend_from_slice(content);
        self.bytes.resize(offset + size, 0);
        true
    }

    /// Returns the Authenticode digest of a trimmed program.
    pub(crate) fn digest(&self) -> [u8; 32] {
        let [checksum, certificates] = [CHECKSUM, CERTIFICATES].map(|offset| self.start + offset);
        let headers = [0..checksum, checksum + 4..certificates, certificates + 8..self.field(HEADERS_SIZE, 4)];
        let mut sections: Vec<_> = self.section_headers().map(|header| self.content(header)).collect();
        sections.sort_by_key(|section| section.start);
        let covered = self.field(HEADERS_SIZE, 4) + sections.iter().map(Range::len).sum::<usize>();

        let mut hash = Sha256::new();
        for part in headers.into_iter().chain(sections).chain(std::iter::once(covered..self.bytes.len())) {
            hash.update(self.bytes.get(part).unwrap_or_default());
        }
        hash.finalize().into()
    }

    /// Appends a PKCS #7 signature to a trimmed program.
    pub(crate) fn add_signature(&mut self, signature: &[u8]) {
        // The length, revision 2.0, and `WIN_CERT_TYPE_PKCS_SIGNED_DATA`.
        let header = [8 + signature.len() as u32, 0x0002_0200].map(u32::to_le_bytes);
        let offset = self.bytes.len();
        self.bytes.extend([header.as_flattened(), signature].concat());
        self.bytes.resize(self.bytes.len().next_multiple_of(8), 0);

        self.set_field(CERTIFICATES, 4, offset);
        self.set_field(CERTIFICATES + 4, 4, self.bytes.len() - offset);
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}
