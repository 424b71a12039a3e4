//! Stands in for the module `node` in firmware without that feature.

use alloc::string::String;
use core::marker::PhantomData;

use embedded_storage_async::nor_flash::NorFlashErrorKind;
use sequential_storage::Error;

use crate::NodeHardware;
use crate::agent::Agent;

pub(crate) type Caller = ();

pub(crate) struct Gateway<'a>(PhantomData<&'a ()>);

impl<'a> Gateway<'a> {
    pub(crate) fn new(_: NodeHardware<'a>) -> Self {
        Self(PhantomData)
    }

    pub(crate) fn object(&self, _: u8) -> Option<&'static [u8]> {
        None
    }

    pub(crate) fn is_removed(&self, _: u8) -> bool {
        false
    }

    pub(crate) fn forget(&mut self, _: u8) {}

    pub(crate) fn complete_trace(&self, _: u8, _: u8, message: String) -> String {
        message
    }

    pub(crate) fn epoch(&self) -> Option<u64> {
        None
    }

    pub(crate) fn poll_interval(&self) -> Option<u64> {
        None
    }
}

impl Agent<'_> {
    pub(crate) fn start_node(&mut self, _: usize) {}

    pub(crate) fn tend_node(&mut self) {}

    pub(crate) fn rewrite_table(&mut self) -> Result<(), Error<NorFlashErrorKind>> {
        Ok(())
    }
}
