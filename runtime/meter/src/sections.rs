//! Reading and writing the sections of a module or component.

use wasm_encoder::Encode;
use wasmparser::BinaryReader;

use crate::{Error, Limit};

/// Size of the magic number and the version, in bytes.
pub(crate) const HEADER: usize = 8;

/// A section of a module or component.
pub(crate) struct Section<'a> {
    pub(crate) id: u8,
    pub(crate) content: &'a [u8],
    /// Position of the content in the binary.
    pub(crate) offset: usize,
}

/// Returns the sections of a binary, without those of nested binaries.
pub(crate) fn read(binary: &[u8]) -> impl Iterator<Item = Result<Section<'_>, Error>> {
    let mut reader = BinaryReader::new(binary.get(HEADER..).unwrap_or_default(), HEADER);
    let next = move |reader: &mut BinaryReader<'_>| {
        let id = reader.read_u8()?;
        let range = reader.read_reader()?.range();
        Ok(Section { id, offset: range.start, content: &binary[range] })
    };
    std::iter::from_fn(move || (!reader.eof()).then(|| next(&mut reader)))
}

/// Appends a section to a binary.
pub(crate) fn write(binary: &mut Vec<u8>, id: u8, content: &[u8]) -> Result<(), Error> {
    Limit::BinarySize.check(binary.len() + content.len())?;
    binary.push(id);
    content.encode(binary);
    Ok(())
}

/// Encoded items to append to a section.
#[derive(Default)]
pub(crate) struct Items {
    pub(crate) count: u32,
    pub(crate) bytes: Vec<u8>,
}

impl Items {
    /// The content of a section without items.
    pub(crate) const EMPTY_SECTION: &[u8] = &[0];

    /// Counts one more item, and returns the buffer to encode it into.
    pub(crate) fn push(&mut self) -> &mut Vec<u8> {
        self.count += 1;
        &mut self.bytes
    }

    /// Returns the content of a valid section, followed by these items.
    pub(crate) fn appended_to(&self, content: &[u8]) -> Result<Vec<u8>, Error> {
        let mut reader = BinaryReader::new(content, 0);
        let mut result = Vec::new();
        (reader.read_var_u32()? + self.count).encode(&mut result);
        result.extend(&content[reader.current_position()..]);
        result.extend(&self.bytes);
        Ok(result)
    }
}
