//! Serves a card to QEMU as a Network Block Device on a Unix socket, which needs no privileges.

use std::io::{self, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::{Arc, Mutex};
use std::thread;

use husk_tests::card::{Card, IoError};
use tempfile::TempDir;

/// The start of the oldstyle handshake, in which the client negotiates nothing.
const GREETING: &[u8] = b"NBDMAGIC\x00\x00\x42\x02\x81\x86\x12\x53";
/// `NBD_FLAG_HAS_FLAGS` and `NBD_FLAG_SEND_FLUSH`.
const FLAGS: u32 = 0b101;
const REPLY_MAGIC: u32 = 0x6744_6698;
const READ: u16 = 0;
const WRITE: u16 = 1;
const FLUSH: u16 = 3;
const EIO: u32 = 5;

/// A server for one client at a time.
pub(super) struct Export {
    dir: TempDir,
    /// The server holds the lock for as long as a client is connected.
    card: Arc<Mutex<Card>>,
}

impl Export {
    pub(super) fn start(card: Card) -> Self {
        let export = Self { dir: tempfile::tempdir().expect("a directory"), card: Arc::new(Mutex::new(card)) };
        let listener = UnixListener::bind(export.dir.path().join("nbd")).expect("a listener");

        let card = Arc::downgrade(&export.card);
        thread::spawn(move || {
            while let (Ok((client, _)), Some(card)) = (listener.accept(), card.upgrade()) {
                // The connection ends with an error when the emulator is killed.
                let _ = serve(&card.lock().expect("no panic"), &client);
            }
        });
        export
    }

    /// Returns the card's file name for QEMU.
    pub(super) fn url(&self) -> String {
        format!("nbd:unix:{}", self.dir.path().join("nbd").display())
    }

    /// Waits until the last requests of an emulator that has exited are complete.
    pub(super) fn wait_until_idle(&self) {
        drop(self.card.lock().expect("no panic"));
    }
}

fn serve(card: &Card, mut client: &UnixStream) -> io::Result<()> {
    let size = card.medium().size() as u64;
    client.write_all(&[GREETING, &size.to_be_bytes(), &FLAGS.to_be_bytes(), &[0; 124]].concat())?;

    loop {
        let _magic_and_flags: [u8; 6] = field(client)?;
        let command = u16::from_be_bytes(field(client)?);
        let cookie: [u8; 8] = field(client)?;
        let offset = u64::from_be_bytes(field(client)?) as usize;
        let length = u32::from_be_bytes(field(client)?) as usize;

        let result = match command {
            READ => card.medium().read(offset, length),
            WRITE => {
                let mut bytes = vec![0; length];
                client.read_exact(&mut bytes)?;
                card.medium().write(offset, &bytes).map(|()| Vec::new())
            }
            FLUSH => card.medium().flush().map(|()| Vec::new()),
            _ => return Ok(()),
        };

        let (error, bytes) = result.map_or_else(|IoError| (EIO, Vec::new()), |bytes| (0, bytes));
        client.write_all(&[&REPLY_MAGIC.to_be_bytes()[..], &error.to_be_bytes(), &cookie, &bytes].concat())?;
    }
}

fn field<const N: usize>(mut client: &UnixStream) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    client.read_exact(&mut bytes).map(|()| bytes)
}
