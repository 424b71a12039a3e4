//! A temporary file for a backup. It has no name, and is encrypted with a key that exists only in memory.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek as _, Write};
use std::path::Path;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::rand::{SecureRandom as _, SystemRandom};

/// A queue of bytes on disk: write it, [rewind](Self::rewind) it, and read it.
pub(super) struct Spool {
    /// A sequence of encrypted records, each after its length.
    file: File,
    key: LessSafeKey,
    /// Numbers of records, which are also the next nonces.
    written: u64,
    read: u64,
    /// The unread part of the current record.
    plain: VecDeque<u8>,
}

impl Spool {
    pub(super) fn new_in(dir: &Path) -> io::Result<Self> {
        let mut key = [0; 32];
        SystemRandom::new().fill(&mut key).map_err(cipher_error)?;
        let key = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &key).map_err(cipher_error)?);

        Ok(Self { file: tempfile::tempfile_in(dir)?, key, written: 0, read: 0, plain: VecDeque::new() })
    }

    /// Ends the writing.
    pub(super) fn rewind(&mut self) -> io::Result<()> {
        self.file.rewind()
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
        let mut record = bytes[..usize::from(length)].to_vec();
        let nonce = next_nonce(&mut self.written);
        self.key.seal_in_place_append_tag(nonce, Aad::empty(), &mut record).map_err(cipher_error)?;

        self.file.write_all(&length.to_le_bytes())?;
        self.file.write_all(&record)?;
        Ok(length.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Spool {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.plain.is_empty() && self.read < self.written {
            let mut length = [0; 2];
            self.file.read_exact(&mut length)?;
            let mut record = vec![0; usize::from(u16::from_le_bytes(length)) + CHACHA20_POLY1305.tag_len()];
            self.file.read_exact(&mut record)?;

            let nonce = next_nonce(&mut self.read);
            self.plain.write_all(self.key.open_in_place(nonce, Aad::empty(), &mut record).map_err(cipher_error)?)?;
        }
        self.plain.read(buffer)
    }
}

fn next_nonce(counter: &mut u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&counter.to_le_bytes());
    *counter += 1;
    Nonce::assume_unique_for_key(nonce)
}

fn cipher_error(_: Unspecified) -> io::Error {
    io::Error::other("cannot encrypt or decrypt a temporary file; check its disk")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_is_encrypted_and_read_back() {
        let text = "hunter2 ".repeat(10_000);
        let mut spool = Spool::new_in(&std::env::temp_dir()).expect("a file");
        spool.write_all(text.as_bytes()).expect("written");

        let mut stored = Vec::new();
        spool.rewind().and_then(|()| spool.file.read_to_end(&mut stored)).expect("read");
        assert!(!stored.windows(7).any(|window| window == b"hunter2"));

        spool.rewind().expect("rewound");
        assert_eq!(io::read_to_string(spool).expect("read"), text);
    }
}
