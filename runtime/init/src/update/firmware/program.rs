//! Reads the properties of a PE32+ file that UEFI firmware checks, without holding the file in memory.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use husk_slots::der::{children, content};
use ring::digest::{Context, Digest, SHA256};

/// Offsets from the signature `PE`.
const MACHINE: u64 = 4;
const SECTION_COUNT: u64 = 6;
const OPTIONAL_SIZE: u64 = 20;
const OPTIONAL: u64 = 24;
const HEADERS_SIZE: u64 = OPTIONAL + 60;
const CHECKSUM: u64 = OPTIONAL + 64;
const CERTIFICATES: u64 = OPTIONAL + 144;

const PE32_PLUS: u64 = 0x20b;
const SECTION_SIZE: u64 = 40;
/// Size of the header of a `WIN_CERTIFICATE`, and its alignment.
const SIGNATURE_HEADER: usize = 8;
/// Maximum size of the headers, of the signatures, and of one read.
const MAX_READ: u64 = 64 << 10;

/// A UEFI program.
pub(super) struct Program {
    /// The type of its CPU.
    pub(super) machine: u64,
    /// Its Authenticode digest.
    pub(super) digest: Digest,
    /// Its table of `WIN_CERTIFICATE`s.
    signatures: Vec<u8>,
}

/// The byte ranges of a program.
struct Layout {
    machine: u64,
    hashed: Vec<Range<u64>>,
    signatures: Range<u64>,
}

/// Returns the little-endian number of `size` bytes at `offset`.
pub(super) fn number(bytes: &[u8], offset: u64, size: usize) -> Option<u64> {
    let field = bytes.get(usize::try_from(offset).ok()?..)?.get(..size)?;
    Some(field.iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte)))
}

impl Layout {
    /// Parses the headers of a file of `size` bytes.
    fn parse(headers: &[u8], size: u64) -> Option<Self> {
        let start = number(headers, 60, 4).filter(|_| headers.starts_with(b"MZ"))?;
        let field = |offset: u64, size: usize| number(headers, start + offset, size);
        let range = |offset: u64, length: u64| Some(offset..offset + length).filter(|range| range.end <= size);
        if field(0, 4) != number(b"PE\0\0", 0, 4) || field(OPTIONAL, 2)? != PE32_PLUS {
            return None;
        }

        let mut covered = range(0, field(HEADERS_SIZE, 4)?)?.end;
        let [checksum, certificates] = [CHECKSUM, CERTIFICATES].map(|offset| start + offset);
        let mut hashed = vec![0..checksum, checksum + 4..certificates, certificates + 8..covered];
        for index in 0..field(SECTION_COUNT, 2)? {
            let header = OPTIONAL + field(OPTIONAL_SIZE, 2)? + index * SECTION_SIZE;
            let section = range(field(header + 20, 4)?, field(header + 16, 4)?)?;
            covered += section.end - section.start;
            hashed.insert(hashed.partition_point(|earlier| earlier.start <= section.start), section);
        }

        let signatures = range(field(CERTIFICATES, 4)?, field(CERTIFICATES + 4, 4)?)?;
        hashed.push(covered..size - (signatures.end - signatures.start));
        Some(Self { machine: field(MACHINE, 2)?, hashed, signatures })
    }
}

impl Program {
    /// Reads a program. Returns `None` if the file is not a complete one.
    pub(super) fn read(file: &File) -> io::Result<Option<Self>> {
        let read = |range: Range<u64>| {
            let mut bytes = vec![0; (range.end - range.start).min(MAX_READ) as usize];
            file.read_exact_at(&mut bytes, range.start).map(|()| bytes)
        };
        let size = file.metadata()?.len();
        let Some(layout) = Layout::parse(&read(0..size)?, size) else { return Ok(None) };

        let mut hash = Context::new(&SHA256);
        for part in layout.hashed {
            for start in part.clone().step_by(MAX_READ as usize) {
                hash.update(&read(start..part.end)?);
            }
        }
        Ok(Some(Self { machine: layout.machine, digest: hash.finish(), signatures: read(layout.signatures)? }))
    }

    /// Returns the certificates of the signatures that name this program's digest.
    pub(super) fn certificates(&self) -> Vec<&[u8]> {
        let mut certificates = Vec::new();
        let mut rest = &self.signatures[..];
        while let Some(signature) = number(rest, 0, 4).and_then(|size| rest.get(SIGNATURE_HEADER..size as usize)) {
            // The paths lead through a `SignedData` of PKCS #7 to its `SpcIndirectDataContent` and to its certificates.
            if descend(signature, &[1, 0, 2, 1, 0, 1, 1]).and_then(content) == Some(self.digest.as_ref()) {
                certificates.extend(children(descend(signature, &[1, 0, 3]).unwrap_or_default()));
            }
            rest =
                rest.get(SIGNATURE_HEADER + signature.len().next_multiple_of(SIGNATURE_HEADER)..).unwrap_or_default();
        }
        certificates
    }
}

/// Returns the element of DER that a list of child indices leads to.
pub(super) fn descend<'a>(der: &'a [u8], path: &[usize]) -> Option<&'a [u8]> {
    path.iter().try_fold(der, |parent, index| children(parent).get(*index).copied())
}
