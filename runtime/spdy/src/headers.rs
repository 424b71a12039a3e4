//! Header blocks and their compression. All blocks in one direction of a connection form a single zlib stream.

use bytes::{Buf, BufMut, BytesMut};
use flate2::{Decompress, FlushDecompress, Status};

use crate::ProtocolError;
use crate::dictionary::{DICTIONARY, DICTIONARY_ID};

/// Maximum size of a decompressed header block. Kubernetes clients send less than 100 bytes.
pub const MAX_HEADER_BLOCK: usize = 4 << 10;

/// Start of a zlib stream with a 32 KiB window and a preset dictionary (RFC 1950, section 2.2).
const ZLIB_HEADER: [u8; 2] = [0x78, 0xbb];

/// The names and values of a header block, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers(Vec<(String, String)>);

impl Headers {
    /// Returns the first value of a header. Names are compared without regard to ASCII case.
    pub fn get(&self, name: &str) -> Option<&str> {
        let (_, values) = self.0.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
        // NUL separates multiple values.
        values.split('\0').next()
    }

    fn parse(mut block: &[u8]) -> Option<Self> {
        fn string(block: &mut &[u8]) -> Option<String> {
            let length = block.try_get_u32().ok()?;
            Some(str::from_utf8(block.split_off(..length as usize)?).ok()?.to_owned())
        }
        let mut headers = Vec::new();
        for _ in 0..block.try_get_u32().ok()? {
            headers.push((string(&mut block)?, string(&mut block)?));
        }
        block.is_empty().then_some(Self(headers))
    }

    fn serialize(&self) -> Vec<u8> {
        let mut block = Vec::new();
        block.put_u32(self.0.len() as u32);
        for string in self.0.iter().flat_map(|(name, value)| [name, value]) {
            block.put_u32(string.len() as u32);
            block.put_slice(string.as_bytes());
        }
        block
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for Headers {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(pairs: I) -> Self {
        Self(pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }
}

/// Decompresses the header blocks of one direction.
#[derive(Debug)]
pub(crate) struct HeaderDecoder(Decompress);

impl Default for HeaderDecoder {
    fn default() -> Self {
        Self(Decompress::new(true))
    }
}

impl HeaderDecoder {
    pub(crate) fn decode(&mut self, mut input: &[u8]) -> Result<Headers, ProtocolError> {
        // The extra byte distinguishes a block of the maximum size from a larger one.
        let mut block = [0; MAX_HEADER_BLOCK + 1];
        let mut length = 0;
        while !input.is_empty() {
            let (read, written) = (self.0.total_in(), self.0.total_out());
            let result = self.0.decompress(input, &mut block[length..], FlushDecompress::Sync);
            let (read, written) = ((self.0.total_in() - read) as usize, (self.0.total_out() - written) as usize);
            input = &input[read..];
            length += written;
            match result {
                _ if length > MAX_HEADER_BLOCK => return Err(ProtocolError::HeadersTooLarge),
                Ok(Status::Ok) if read + written > 0 => {}
                Err(error) if error.needs_dictionary() == Some(DICTIONARY_ID) => {
                    self.0.set_dictionary(DICTIONARY).map_err(|_| ProtocolError::Compression)?;
                }
                _ => return Err(ProtocolError::Compression),
            }
        }
        Headers::parse(&block[..length]).ok_or(ProtocolError::MalformedHeaders)
    }
}

/// Writes the header blocks of one direction as stored (uncompressed) deflate blocks.
///
/// A compressor would need about 300 KiB per connection, and the server's header blocks are empty.
#[derive(Debug, Default)]
pub(crate) struct HeaderEncoder {
    has_started: bool,
}

impl HeaderEncoder {
    pub(crate) fn encode(&mut self, headers: &Headers, output: &mut BytesMut) {
        if !std::mem::replace(&mut self.has_started, true) {
            output.put_slice(&ZLIB_HEADER);
            output.put_u32(DICTIONARY_ID);
        }
        // The empty block at the end is a sync flush. Go's decompressor returns no data without it.
        for block in headers.serialize().chunks(u16::MAX.into()).chain([&[][..]]) {
            output.put_u8(0);
            output.put_u16_le(block.len() as u16);
            output.put_u16_le(!(block.len() as u16));
            output.put_slice(block);
        }
    }
}

#[cfg(test)]
mod tests {
    use flate2::{Compress, Compression, FlushCompress};

    use super::*;

    /// Compresses blocks as a client does.
    fn compress(blocks: &[&[u8]]) -> Vec<Vec<u8>> {
        let mut compressor = Compress::new(Compression::best(), true);
        assert_eq!(compressor.set_dictionary(DICTIONARY).expect("a new stream"), DICTIONARY_ID);
        let compress_block = |block: &&[u8]| {
            let mut output = Vec::with_capacity(16 << 10);
            compressor.compress_vec(block, &mut output, FlushCompress::Sync).expect("enough space");
            output
        };
        blocks.iter().map(compress_block).collect()
    }

    #[test]
    fn blocks_share_one_zlib_stream() {
        let headers = Headers::from_iter([("streamtype", "data"), ("accept-encoding", "gzip\0deflate")]);
        let mut decoder = HeaderDecoder::default();
        for block in compress(&[headers.serialize().as_slice(); 3]) {
            assert_eq!(decoder.decode(&block).as_ref(), Ok(&headers));
        }
        assert_eq!((headers.get("streamType"), headers.get("accept-encoding")), (Some("data"), Some("gzip")));
    }

    #[test]
    fn decompressed_size_is_limited() {
        let decode = |size: usize| {
            let block = Headers::from_iter([("", "x".repeat(size - 12).as_str())]).serialize();
            HeaderDecoder::default().decode(&compress(&[&block])[0]).err()
        };
        assert_eq!(decode(MAX_HEADER_BLOCK), None);
        assert_eq!(decode(MAX_HEADER_BLOCK + 1), Some(ProtocolError::HeadersTooLarge));
        assert_eq!(decode(1 << 20), Some(ProtocolError::HeadersTooLarge));
    }

    #[test]
    fn malformed_blocks_are_rejected() {
        let blocks: [&[u8]; 4] =
            [b"\xff\xff\xff\xff", b"\0\0\0\x01\xff\xff\xff\xff", b"\0\0\0\0x", b"\0\0\0\x01\0\0\0\x01\xff\0\0\0\0"];
        for block in blocks {
            let decoded = HeaderDecoder::default().decode(&compress(&[block])[0]);
            assert_eq!(decoded, Err(ProtocolError::MalformedHeaders), "{block:?}");
        }
        let other_dictionary = b"\x78\xbb\x01\x02\x03\x04\0\0\0\xff\xff";
        assert_eq!(HeaderDecoder::default().decode(other_dictionary), Err(ProtocolError::Compression));
    }
}
