//! The firmware's access to the state area of the boot loader.

use core::cell::RefCell;
use core::ops::Range;

use embassy_boot::{BlockingFirmwareState, FirmwareUpdaterError, State};
use husk_mcu::wire::node::FirmwareAreas;
use husk_mcu::{Flash, FlashError, Loader};

use crate::area::{Area, WORD};

/// The [`Loader`] of a firmware that [`boot`](crate::boot) has started.
pub struct SwapState(Range<usize>);

impl SwapState {
    /// Returns the state in these areas.
    pub fn new(areas: FirmwareAreas) -> Self {
        Self(areas.state)
    }

    fn access<T>(
        &self,
        flash: &mut dyn Flash,
        operation: impl FnOnce(&mut BlockingFirmwareState<'_, Area<'_, '_>>) -> Result<T, FirmwareUpdaterError>,
    ) -> Result<T, FlashError> {
        let flash = RefCell::new(flash as &mut dyn Flash);
        let area = Area::new(&flash, self.0.clone());
        operation(&mut BlockingFirmwareState::new(area, &mut [0; WORD])).map_err(|_| FlashError)
    }
}

impl Loader for SwapState {
    fn is_on_trial(&mut self, flash: &mut dyn Flash) -> bool {
        matches!(self.access(flash, |state| state.get_state()), Ok(State::Swap))
    }

    fn try_staged(&mut self, flash: &mut dyn Flash) -> Result<(), FlashError> {
        self.access(flash, |state| state.mark_updated())
    }

    fn commit(&mut self, flash: &mut dyn Flash) -> Result<(), FlashError> {
        self.access(flash, |state| state.mark_booted())
    }
}
