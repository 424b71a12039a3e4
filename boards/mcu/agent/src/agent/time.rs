//! The clocks and the sleeps of guests.

use core::time::Duration;

use husk_core::Instant;

use crate::Clock;
use crate::agent::calls::{CallResult, NOTSUP};
use crate::memory::{BadAddress, Memory};

/// WASI's ID of the real-time clock.
const REALTIME: u32 = 0;
/// The resolution of the node's clock in nanoseconds. A shorter sleep is a busy wait.
const TICK: u64 = 1_000_000;

/// The clocks at one host call.
pub(crate) struct Clocks<'a> {
    pub(crate) hardware: &'a dyn Clock,
    pub(crate) now: Instant,
    /// Unix time at node time 0 in nanoseconds, once a gateway has set it.
    pub(crate) epoch: Option<u64>,
}

impl Clocks<'_> {
    fn offset(&self, clock: u32) -> Option<u64> {
        if clock == REALTIME { self.epoch } else { Some(0) }
    }

    /// Implements `clock_time_get`. A guest that ignores the error reads node time, and can still measure intervals.
    pub(crate) fn read(&self, memory: &mut Memory<'_>, clock: u32, result: u32) -> Result<i32, BadAddress> {
        let offset = self.offset(clock);
        memory.put(result, &self.now.as_nanos().saturating_add(offset.unwrap_or(0)).to_le_bytes())?;
        Ok(offset.map_or(NOTSUP, |_| 0))
    }

    /// Implements `poll_oneoff` for a single clock subscription, the only supported kind. Also returns the time of a
    /// busy wait.
    pub(crate) fn sleep(
        &self,
        memory: &mut Memory<'_>,
        [subscription, event, count, done]: [u32; 4],
        start: Instant,
    ) -> Result<(CallResult, Option<Duration>), BadAddress> {
        let [data_low, data_high, tag, _, clock, _, low, high, _, _, flags, _] = memory.record(subscription, 0)?;
        if count != 1 || tag as u8 != 0 {
            return Ok((CallResult::Answered(NOTSUP), None));
        }

        let nanos = u64::from(high) << 32 | u64::from(low);
        let mut busy = None;
        let due = if flags & 1 == 1 {
            Instant::from_nanos(nanos.saturating_sub(self.offset(clock).unwrap_or(0)))
        } else if (1..TICK).contains(&nanos) && self.spin(low.div_ceil(1000)).is_some() {
            busy = Some(Duration::from_nanos(nanos));
            start
        } else {
            deadline_after(start, Duration::from_nanos(nanos))
        };
        if self.now < due {
            return Ok((CallResult::Waits(Some(due)), None));
        }

        memory.put(event, [data_low, data_high, 0, 0, 0, 0, 0, 0].map(u32::to_le_bytes).as_flattened())?;
        memory.put(done, &1_u32.to_le_bytes())?;
        Ok((CallResult::Answered(0), busy))
    }

    /// Waits for at least this long, if the board has a fine enough clock.
    fn spin(&self, micros: u32) -> Option<()> {
        let end = self.hardware.micros()? + u64::from(micros);
        while self.hardware.micros()? <= end {}
        Some(())
    }
}

/// Returns the deadline of a wait. Adds one tick, because the current one may be nearly over and a wait must not end
/// early.
pub(crate) fn deadline_after(start: Instant, wait: Duration) -> Instant {
    if wait.is_zero() { start } else { start + wait + Duration::from_nanos(TICK) }
}
