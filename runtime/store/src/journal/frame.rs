//! Reads the rows of a frame, one page at a time.

use std::sync::{Arc, Mutex, PoisonError};

use flate2::{Decompress, FlushDecompress, Status};

use super::mirror::{Mirror, Readers};
use crate::page::{self, PAGE, Page, Restart};
use crate::rows::{Detail, Edit, RowKey, Table};
use crate::value::{ReadFailure, Source, Span, Value};

/// Offset beyond which a frame without restarts is slow to read. Release 3 writes such frames.
const SLOW_OFFSET: u64 = 256 << 10;

/// A page of a frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) index: usize,
    pub(super) position: usize,
    pub(super) restart: Option<Restart>,
}

/// A frame on disk.
#[derive(Debug)]
pub(super) struct Frame {
    readers: Arc<Readers>,
    sequence: u64,
    /// The intact pages, sorted by index.
    slots: Vec<Slot>,
    /// The end of the last slow read, so that reading all rows in order takes linear time.
    parked: Mutex<Option<Box<Cursor>>>,
}

impl Frame {
    pub(super) fn new(mirror: &Mirror, sequence: u64, slots: Vec<Slot>) -> Arc<Self> {
        Arc::new(Self { readers: mirror.readers.clone(), sequence, slots, parked: Mutex::default() })
    }

    /// Passes each row to `visit`, and continues at the next restart after a bad page. Returns whether it read all rows.
    pub(super) fn rows(
        self: &Arc<Self>,
        mirror: &Mirror,
        detail: Detail,
        visit: &mut dyn FnMut(RowKey, Option<Value>),
    ) -> bool {
        let fetch = |slot: &Slot| mirror.read(slot.position).map(|(_, page)| *page).ok_or(ReadFailure::Damaged);
        let mut reader = Reader { frame: self, fetch: &fetch, cursor: Cursor::new(&self.readers, None) };
        let mut is_whole = true;
        loop {
            match reader.row() {
                Ok(None) => break,
                Ok(Some((key, Some(bytes)))) if !detail.keeps(&key, bytes.len()) => {
                    let span = Span::new(reader.cursor.offset - bytes.len() as u64, &bytes);
                    visit(key, Some(Value::Stored(self.clone(), span)));
                }
                Ok(Some((key, bytes))) => visit(key, bytes.map(Value::Inline)),
                Err(_) => {
                    is_whole = false;
                    let is_next = |slot: &&Slot| slot.index >= reader.cursor.next_page && slot.restart.is_some();
                    let Some(slot) = self.slots.iter().find(is_next) else { break };
                    reader.cursor = Cursor::new(&self.readers, Some(slot));
                }
            }
        }

        *self.readers.spare() = Some(reader.cursor.inflate);
        is_whole
    }

    fn restart_before(&self, offset: u64) -> Option<&Slot> {
        self.slots.iter().rfind(|slot| slot.restart.is_some_and(|restart| restart.offset <= offset))
    }
}

impl Source for Frame {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), ReadFailure> {
        let parked = || self.parked.lock().unwrap_or_else(PoisonError::into_inner);
        let cursor = parked().take_if(|cursor| cursor.offset <= offset);
        let cursor = cursor.unwrap_or_else(|| Cursor::new(&self.readers, self.restart_before(offset)));
        let fetch = |slot: &Slot| self.readers.read(slot.position, self.sequence, slot.index);
        let mut reader = Reader { frame: self, fetch: &fetch, cursor };

        while reader.cursor.offset < offset {
            let len = (offset - reader.cursor.offset).min(PAGE as u64) as usize;
            reader.fill(&mut [0; PAGE][..len])?;
        }
        reader.fill(out)?;

        if self.is_slow(offset) {
            *parked() = Some(reader.cursor);
        } else {
            *self.readers.spare() = Some(reader.cursor.inflate);
        }
        Ok(())
    }

    fn is_slow(&self, offset: u64) -> bool {
        offset > SLOW_OFFSET && self.restart_before(offset).is_none()
    }
}

/// A position in a frame, with the state of the decompressor.
#[derive(Debug)]
struct Cursor {
    inflate: Decompress,
    next_page: usize,
    /// The payload of the current page.
    input: Vec<u8>,
    /// Number of bytes to pass over in `input`, and then in the next page.
    consumed: usize,
    /// Offset of the next decompressed byte.
    offset: u64,
    has_ended: bool,
}

impl Cursor {
    /// Starts at the restart in a page, or else at the zlib header.
    fn new(readers: &Readers, slot: Option<&Slot>) -> Box<Self> {
        let mut inflate = readers.spare().take().unwrap_or_else(|| Decompress::new(true));
        inflate.reset(slot.is_none());

        let restart = slot.and_then(|slot| slot.restart).unwrap_or_default();
        Box::new(Self {
            inflate,
            next_page: slot.map_or(0, |slot| slot.index),
            input: Vec::new(),
            consumed: restart.at,
            offset: restart.offset,
            has_ended: false,
        })
    }
}

struct Reader<'a> {
    frame: &'a Frame,
    fetch: &'a dyn Fn(&Slot) -> Result<Page, ReadFailure>,
    cursor: Box<Cursor>,
}

impl Reader<'_> {
    /// Decodes the next row. postcard's own decoder would need the whole frame in memory.
    fn row(&mut self) -> Result<Option<Edit>, ReadFailure> {
        let table = match self.varint() {
            Err(_) if self.cursor.has_ended => return Ok(None),
            index => *Table::ALL.get(index?).ok_or(ReadFailure::Damaged)?,
        };
        let name = String::from_utf8(self.bytes()?).map_err(|_| ReadFailure::Damaged)?;
        let value = if self.varint()? == 0 { None } else { Some(self.bytes()?) };
        Ok(Some((RowKey(table, name), value)))
    }

    fn bytes(&mut self) -> Result<Vec<u8>, ReadFailure> {
        let mut bytes = vec![0; self.varint()?];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    /// Decodes a number below 2^28, which is far above the length of any row.
    fn varint(&mut self) -> Result<usize, ReadFailure> {
        let mut number = 0;
        for shift in [0, 7, 14, 21] {
            let mut byte = [0_u8];
            self.fill(&mut byte)?;
            number |= usize::from(byte[0] & 0x7f) << shift;
            if byte[0] < 0x80 {
                return Ok(number);
            }
        }
        Err(ReadFailure::Damaged)
    }

    fn fill(&mut self, mut out: &mut [u8]) -> Result<(), ReadFailure> {
        while !out.is_empty() {
            let cursor = &mut *self.cursor;
            if cursor.has_ended {
                return Err(ReadFailure::Damaged);
            }

            let input = cursor.input.get(cursor.consumed..).unwrap_or_default();
            let read = cursor.inflate.total_in();
            let written = cursor.inflate.total_out();
            let status = cursor.inflate.decompress(input, out, FlushDecompress::None);
            cursor.has_ended = status.map_err(|_| ReadFailure::Damaged)? == Status::StreamEnd;

            let read = cursor.inflate.total_in() - read;
            let written = cursor.inflate.total_out() - written;
            cursor.consumed += read as usize;
            cursor.offset += written;
            out = &mut out[written as usize..];
            if read + written == 0 && !cursor.has_ended {
                self.next_page()?;
            }
        }
        Ok(())
    }

    fn next_page(&mut self) -> Result<(), ReadFailure> {
        let cursor = &mut *self.cursor;
        let found = self.frame.slots.binary_search_by_key(&cursor.next_page, |slot| slot.index);
        cursor.next_page += 1;
        cursor.consumed = cursor.consumed.checked_sub(cursor.input.len()).ok_or(ReadFailure::Damaged)?;

        let page = (self.fetch)(&self.frame.slots[found.map_err(|_| ReadFailure::Damaged)?])?;
        let decoded = page::decode(&page).filter(|(header, _)| header.sequence == self.frame.sequence);
        decoded.ok_or(ReadFailure::Damaged)?.1.clone_into(&mut cursor.input);
        Ok(())
    }
}
