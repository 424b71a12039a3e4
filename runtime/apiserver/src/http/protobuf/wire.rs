//! The protobuf wire format.

use super::Error;

/// An encoded value.
#[derive(Clone, Copy)]
pub(super) enum Wire<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The unread part of a message.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    /// Returns the number and the value of the next field, or `None` at the end of the message.
    pub(super) fn field(&mut self) -> Result<Option<(u64, Wire<'a>)>, Error> {
        while !self.0.is_empty() {
            let tag = self.varint()?;
            match tag & 7 {
                0 => return Ok(Some((tag >> 3, Wire::Number(self.varint()?)))),
                2 => {
                    let length = usize::try_from(self.varint()?).map_err(|_| Error::Malformed)?;
                    return Ok(Some((tag >> 3, Wire::Bytes(self.take(length)?))));
                }
                // No known field has a fixed width of 64 or 32 bits, so such fields are skipped.
                1 => self.take(8)?,
                5 => self.take(4)?,
                _ => return Err(Error::Malformed),
            };
        }
        Ok(None)
    }

    pub(super) fn varint(&mut self) -> Result<u64, Error> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(Error::Malformed)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Error> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(Error::Malformed)?;
        self.0 = rest;
        Ok(taken)
    }
}

/// Returns the last value of a field in a message.
pub(super) fn last_field(message: &[u8], number: u64) -> Result<Option<Wire<'_>>, Error> {
    let (mut reader, mut last) = (Reader(message), None);
    while let Some((found, wire)) = reader.field()? {
        if found == number {
            last = Some(wire);
        }
    }
    Ok(last)
}

/// Returns a length-delimited field of a message. An absent field is empty.
pub(super) fn bytes_field(message: &[u8], number: u64) -> Result<&[u8], Error> {
    match last_field(message, number)? {
        None => Ok(&[]),
        Some(Wire::Bytes(bytes)) => Ok(bytes),
        Some(Wire::Number(_)) => Err(Error::Malformed),
    }
}

/// Returns a string field of a message. An absent field is empty.
pub(super) fn text_field(message: &[u8], number: u64) -> Result<&str, Error> {
    text(bytes_field(message, number)?)
}

/// Returns an integer field of a message. An absent field is zero.
pub(super) fn integer_field(message: &[u8], number: u64) -> Result<i64, Error> {
    match last_field(message, number)? {
        None => Ok(0),
        Some(Wire::Number(number)) => Ok(number.cast_signed()),
        Some(Wire::Bytes(_)) => Err(Error::Malformed),
    }
}

pub(super) fn text(bytes: &[u8]) -> Result<&str, Error> {
    std::str::from_utf8(bytes).map_err(|_| Error::Malformed)
}
