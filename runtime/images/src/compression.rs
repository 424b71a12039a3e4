//! Decompression of layers and archives. The format is detected from the first bytes, as containerd does.

use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// Maximum window of a zstd frame in bytes, which bounds the decoder's memory. The `zstd` program has the same limit.
const MAX_WINDOW: u64 = 128 << 20;

/// The compression format of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    None,
    Gzip,
    Zstd,
}

impl Compression {
    /// Detects the format from the first four bytes of a stream.
    pub(crate) fn detect(head: &[u8]) -> Self {
        match head {
            [0x1f, 0x8b, 8, ..] => Self::Gzip,
            // The second pattern is a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Self::Zstd,
            _ => Self::None,
        }
    }

    /// Returns a reader of the decompressed stream.
    pub(crate) fn decode<'a>(self, stream: impl Read + 'a) -> Box<dyn Read + 'a> {
        let source = BufReader::new(stream);
        match self {
            Self::None => Box::new(source),
            Self::Gzip => Box::new(MultiGzDecoder::new(source)),
            Self::Zstd => {
                let mut frame = FrameDecoder::new();
                frame.set_max_window_size(MAX_WINDOW);
                Box::new(ZstdDecoder { source, frame })
            }
        }
    }
}

/// Reads the first `count` bytes of a stream, or all of a shorter one.
pub(crate) fn read_head(stream: impl Read, count: u64) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    stream.take(count).read_to_end(&mut head)?;
    Ok(head)
}

/// Decodes a sequence of zstd frames. A `zstd:chunked` layer has one frame per file and ends in skippable frames.
struct ZstdDecoder<R> {
    source: R,
    frame: FrameDecoder,
}

impl<R: BufRead> ZstdDecoder<R> {
    /// Reads the header of the next frame, or all of it if it is skippable.
    fn start_frame(&mut self) -> io::Result<()> {
        match self.frame.init(&mut self.source) {
            Ok(()) => Ok(()),
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame { length, .. })) => {
                let skipped = io::copy(&mut self.source.by_ref().take(length.into()), &mut io::sink())?;
                if skipped == u64::from(length) { Ok(()) } else { Err(corrupt_zstd()) }
            }
            Err(FrameDecoderError::WindowSizeTooBig { .. }) => Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                format!("the zstd window exceeds {} MiB; compress with a smaller one", MAX_WINDOW >> 20),
            )),
            Err(_) => Err(corrupt_zstd()),
        }
    }
}

impl<R: BufRead> Read for ZstdDecoder<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.frame.can_collect() == 0 {
            if !self.frame.is_finished() {
                let one_block = BlockDecodingStrategy::UptoBlocks(1);
                self.frame.decode_blocks(&mut self.source, one_block).map_err(|_| corrupt_zstd())?;
            } else if self.source.fill_buf()?.is_empty() {
                return Ok(0);
            } else {
                self.start_frame()?;
            }
        }
        self.frame.read(into)
    }
}

/// Returns the error for invalid data. The decoder's own messages are not used, because they quote the data.
fn corrupt_zstd() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "corrupt or truncated zstd stream")
}
