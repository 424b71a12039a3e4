//! The form in which a timeline is written to disk: a version byte, the postcard encoding, and an FNV-1a checksum of both.

use std::hash::Hasher as _;

use fnv::FnvHasher;
use husk_core::Instant;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{LaneTracker, Recorder};
use crate::change::{Change, Role};
use crate::log::Log;
use crate::runs::Runs;
use crate::stretches::Stretches;
use crate::timeline::Timeline;

/// Version of the format. Any change to the serialised types, including [`Change`], needs a new version.
const VERSION: u8 = 1;

/// A timeline that was saved with [`Recorder::save`].
#[derive(Clone, Debug)]
pub struct SavedTimeline(Contents);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Contents {
    name: String,
    /// Node time of the save. All other instants are times of the log.
    node_time: Instant,
    /// Wall-clock time of the save, in microseconds since the Unix epoch.
    wall_micros: i64,
    runs: Runs,
    origin: Instant,
    gone: Option<Instant>,
    complete_since: Option<Instant>,
    lanes: Vec<SavedLane>,
    changes: Vec<(Instant, Change)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct SavedLane {
    name: String,
    role: Role,
    probes: [bool; 3],
    restarts: u32,
}

impl SavedTimeline {
    /// Decodes a saved timeline. Returns `None` if the bytes are damaged or have an unknown version.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (body, sum) = bytes.split_last_chunk::<8>()?;
        let encoded = body.strip_prefix(&[VERSION]).filter(|_| checksum(body) == *sum)?;
        postcard::from_bytes(encoded).ok().map(Self)
    }

    /// Returns the pod's `namespace/name`.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the timeline of a pod that no longer exists. If its removal was not saved, it ends at the time of the save.
    pub fn into_timeline(self) -> Timeline {
        let (now, wall) = (self.0.node_time, self.wall());
        let Contents { name, runs, origin, gone, complete_since, lanes, changes, .. } = self.0;
        let lane = |lane: SavedLane| LaneTracker {
            restarts: lane.restarts,
            ..LaneTracker::new(&lane.name, lane.role, lane.probes)
        };
        let mut recorder = Recorder {
            name: name.into(),
            origin,
            lanes: lanes.into_iter().map(lane).collect(),
            phase: None,
            conditions: Vec::new(),
            stretches: Stretches::default(),
            log: Log::default(),
            gone,
            is_bounded: false,
        };
        recorder.log.load(&changes, complete_since, runs);
        if gone.is_none() {
            recorder.mark_gone(now);
        }
        recorder.timeline_at(now, wall)
    }

    fn wall(&self) -> Timestamp {
        Timestamp::from_microsecond(self.0.wall_micros).unwrap_or_default()
    }
}

impl Recorder {
    /// Encodes the timeline for [`SavedTimeline::from_bytes`]. `wall` is the wall-clock time of `now`.
    pub fn save(&self, now: Instant, wall: Timestamp) -> Vec<u8> {
        let lane = |lane: &LaneTracker| SavedLane {
            name: lane.name.to_string(),
            role: lane.role,
            probes: lane.probes,
            restarts: lane.restarts,
        };
        let contents = Contents {
            name: self.name.to_string(),
            node_time: now,
            wall_micros: wall.as_microsecond(),
            runs: self.log.runs(),
            origin: self.origin,
            gone: self.gone,
            complete_since: self.log.complete_since(),
            lanes: self.lanes.iter().map(lane).collect(),
            changes: self.changes(),
        };
        // Encoding fails only for sequences of unknown length, and there are none.
        let mut bytes = postcard::to_extend(&contents, vec![VERSION]).unwrap_or_default();
        let sum = checksum(&bytes);
        bytes.extend_from_slice(&sum);
        bytes
    }

    /// Starts an empty log with a saved timeline, and returns the node time and the wall-clock time of the save. Returns
    /// `None` and changes nothing if the timeline belongs to another pod.
    pub(crate) fn load(&mut self, saved: SavedTimeline) -> Option<(Instant, Timestamp)> {
        let wall = saved.wall();
        let Contents { name, node_time, runs, origin, complete_since, lanes, changes, .. } = saved.0;
        if *name != *self.name || lanes.iter().zip(&self.lanes).any(|(saved, lane)| *saved.name != *lane.name) {
            return None;
        }
        self.origin = origin;
        self.log.load(&changes, complete_since, runs);
        Some((node_time, wall))
    }
}

fn checksum(bytes: &[u8]) -> [u8; 8] {
    let mut hasher = FnvHasher::default();
    hasher.write(bytes);
    hasher.finish().to_le_bytes()
}
