//! Memory quality of service: throttling and reservations (RES-10).

use crate::qos::QosClass;
use crate::time::Duration;

/// Default of `memoryThrottlingFactor`.
pub const DEFAULT_THROTTLING_FACTOR: f64 = 0.9;

/// Memory throttling of a container (`memory.high`): growth is delayed while usage exceeds `above`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Throttle {
    /// Throttling threshold in bytes.
    pub above: u64,
    /// Maximum usage in bytes: the container's limit, or the node's allocatable memory.
    pub limit: u64,
}

/// Returns a container's throttle. The threshold is request + factor × (limit − request), rounded down to a whole page.
/// Without a limit, as for `BestEffort`, the node's allocatable memory is used. Returns `None` if the class is
/// `Guaranteed` or the threshold would not be above the request.
pub fn throttle(
    class: QosClass,
    request: u64,
    limit: Option<u64>,
    allocatable: u64,
    factor: f64,
    page: u64,
) -> Option<Throttle> {
    if class == QosClass::Guaranteed || limit == Some(request) {
        return None;
    }
    let limit = limit.unwrap_or(allocatable);
    let growth = limit.saturating_sub(request) as f64 * factor;
    let above = request.saturating_add(growth as u64);
    let above = above - above % page.max(1);
    (above > request).then_some(Throttle { above, limit })
}

/// Maximum delay of one growth, as with Linux's `memory.high`.
const MAX_DELAY: Duration = Duration::from_secs(2);
/// Growth size that incurs the full delay. Smaller ones are delayed in proportion, so many small ones cost as much as a
/// large one.
const FULL_DELAY_BYTES: u64 = 1 << 20;

impl Throttle {
    /// Returns the delay for a container that has grown by `grown` bytes to `used` bytes. It increases quadratically
    /// between the threshold and the limit, so a small excess costs little and sustained growth is slowed before the
    /// container is killed at its limit.
    pub fn delay(self, used: u64, grown: u64) -> Duration {
        let over = used.saturating_sub(self.above);
        let span = self.limit.saturating_sub(self.above).max(1);
        let thousandths = |part: u64, whole: u64| u128::from(part.min(whole)) * 1000 / u128::from(whole);
        let share = thousandths(over, span).pow(2) * thousandths(grown, FULL_DELAY_BYTES);
        // `share` is a fraction of 10^9: the product of three values in thousandths.
        let nanos = MAX_DELAY.as_nanos() * share / 1_000_000_000;
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// `memoryReservationPolicy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReservationPolicy {
    /// No memory is reserved.
    #[default]
    None,
    /// Reserves by quality-of-service class: a hard reservation for `Guaranteed`, a soft one for `Burstable`.
    TieredReservation,
}

/// Memory that is reserved for a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reservation {
    /// Bytes that are never reclaimed from the container.
    pub hard: u64,
    /// Bytes that are reclaimed from the container last.
    pub soft: u64,
}

impl Reservation {
    /// Subtracts a reservation, saturating at zero.
    #[must_use]
    pub const fn without(self, less: Self) -> Self {
        Self { hard: self.hard.saturating_sub(less.hard), soft: self.soft.saturating_sub(less.soft) }
    }

    /// Adds a reservation.
    #[must_use]
    pub const fn and(self, more: Self) -> Self {
        Self { hard: self.hard.saturating_add(more.hard), soft: self.soft.saturating_add(more.soft) }
    }
}

/// Returns the reservation for a container that requests `request` bytes.
pub const fn reservation(policy: ReservationPolicy, class: QosClass, request: u64) -> Reservation {
    match (policy, class) {
        (ReservationPolicy::TieredReservation, QosClass::Guaranteed) => Reservation { hard: request, soft: 0 },
        (ReservationPolicy::TieredReservation, QosClass::Burstable) => Reservation { hard: 0, soft: request },
        (ReservationPolicy::TieredReservation, QosClass::BestEffort) | (ReservationPolicy::None, _) => {
            Reservation { hard: 0, soft: 0 }
        }
    }
}
