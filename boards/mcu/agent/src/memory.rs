//! Bounds-checked access to a guest's memory at guest-supplied addresses.

/// The guest passed an address outside its memory.
pub(crate) struct BadAddress;

pub(crate) struct Memory<'a>(pub(crate) &'a mut [u8]);

impl Memory<'_> {
    pub(crate) fn bytes(&mut self, at: u32, length: u32) -> Result<&mut [u8], BadAddress> {
        self.0.get_mut(at as usize..).and_then(|rest| rest.get_mut(..length as usize)).ok_or(BadAddress)
    }

    pub(crate) fn put(&mut self, at: u32, bytes: &[u8]) -> Result<(), BadAddress> {
        self.bytes(at, bytes.len() as u32).map(|place| place.copy_from_slice(bytes))
    }

    /// Reads element `index` of an array whose elements are `N` 32-bit words each.
    pub(crate) fn record<const N: usize>(&mut self, array: u32, index: u32) -> Result<[u32; N], BadAddress> {
        let size = 4 * N as u32;
        let (words, _) = self.bytes(array.saturating_add(index.saturating_mul(size)), size)?.as_chunks();
        Ok(core::array::from_fn(|at| u32::from_le_bytes(words[at])))
    }
}
