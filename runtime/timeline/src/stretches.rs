//! Run-length encoding of probe results. A run of identical results is called a stretch.

use husk_core::Instant;
use husk_core::spec::ProbeKind;

use crate::change::Change;

/// The open stretches, at most one per container and probe kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stretches(Vec<Stretch>);

#[derive(Clone, Copy, Debug)]
struct Stretch {
    from: Instant,
    to: Instant,
    count: u32,
    lane: u16,
    kind: ProbeKind,
    ok: bool,
}

impl Stretches {
    /// Adds a probe result. Returns the previous stretch if the result differs from it.
    pub(crate) fn add_result(
        &mut self,
        now: Instant,
        lane: u16,
        kind: ProbeKind,
        ok: bool,
    ) -> Option<(Instant, Change)> {
        let new = Stretch { from: now, to: now, count: 1, lane, kind, ok };
        match self.0.iter_mut().find(|stretch| stretch.lane == lane && stretch.kind == kind) {
            Some(stretch) if stretch.ok == ok => {
                stretch.to = now;
                stretch.count = stretch.count.saturating_add(1);
                None
            }
            Some(stretch) => Some(std::mem::replace(stretch, new).as_change()),
            None => {
                self.0.reserve_exact(1);
                self.0.push(new);
                None
            }
        }
    }

    /// Closes and returns the stretches of a container whose instance has exited.
    pub(crate) fn close(&mut self, lane: u16) -> Vec<(Instant, Change)> {
        let ended = self.0.iter().filter(|stretch| stretch.lane == lane).map(Stretch::as_change).collect();
        self.0.retain(|stretch| stretch.lane != lane);
        ended
    }

    /// Returns the open stretches in their current extent.
    pub(crate) fn open(&self) -> impl Iterator<Item = (Instant, Change)> {
        self.0.iter().map(Stretch::as_change)
    }

    /// Returns the allocated size in bytes.
    pub(crate) fn size(&self) -> usize {
        self.0.capacity() * size_of::<Stretch>()
    }
}

impl Stretch {
    fn as_change(&self) -> (Instant, Change) {
        let Self { from, to, count, lane, kind, ok } = *self;
        let micros = u64::try_from((to - from).as_micros()).unwrap_or(u64::MAX);
        (from, Change::Probes { lane, kind, ok, count, micros })
    }
}
