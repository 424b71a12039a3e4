//! Keeps an interface's lease on the data partition, for a boot at which no server responds.
//!
//! The file has two identical blocks, which are overwritten in place one after the other. That needs no free space, and
//! a power cut damages one at most. Each block has these fields:
//!
//! | Bytes | Content |
//! |---|---|
//! | 32 | SHA-256 of the rest of the block |
//! | 8 | [`MAGIC`] |
//! | 8 | The Unix time by which the lease has expired, big-endian, or 0 if the time was unknown |
//! | the rest | The DHCPACK, padded with zeros |

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

use super::reply::Reply;
use super::state::Lease;
use crate::network::frames::Mac;

const MAGIC: &[u8; 8] = b"HUSKDHC1";
const BLOCK_SIZE: usize = 4096;
const OFFSETS: [u64; 2] = [0, BLOCK_SIZE as u64];
const HOUR: Duration = Duration::from_secs(3600);
/// Maximum number of writes per hour, even if the server changes the lease at every renewal.
const MAX_WRITES: usize = 6;
/// Seconds by which two conversions of one expiry to wall-clock time may differ.
const TOLERANCE: u64 = 5;

/// A reading of both clocks.
#[derive(Clone, Copy)]
pub(super) struct Now {
    instant: Instant,
    /// The Unix time in seconds, if it is known to be right.
    wall: Option<u64>,
}

impl Now {
    pub(super) fn read() -> Self {
        Self {
            instant: Instant::now(),
            wall: husk_node::host::time::status().known.then(crate::time::clock::wall_seconds),
        }
    }
}

/// The content of the file.
#[derive(Default)]
struct Record {
    lease: Option<Lease>,
    expiry: Option<u64>,
}

impl Record {
    fn encode(&self) -> Vec<u8> {
        let ack = self.lease.as_ref().map_or(&[][..], |lease| &lease.ack);
        let mut body = [&MAGIC[..], &self.expiry.unwrap_or(0).to_be_bytes(), ack].concat();
        body.resize(BLOCK_SIZE - SHA256_OUTPUT_LEN, 0);
        [digest(&SHA256, &body).as_ref(), &body].concat()
    }

    /// Decodes an intact block. The lease of another Ethernet address, as on a copied card, is left out.
    fn decode(block: &[u8; BLOCK_SIZE], mac: Mac, now: Instant) -> Option<Self> {
        let (checksum, body) = block.split_at(SHA256_OUTPUT_LEN);
        let fields = body.strip_prefix(MAGIC).filter(|_| digest(&SHA256, body).as_ref() == checksum)?;
        let (expiry, ack) = fields.split_first_chunk()?;
        Some(Self {
            lease: Reply::parse_for(ack, mac).map(|reply| reply.lease(now)),
            expiry: Some(u64::from_be_bytes(*expiry)).filter(|expiry| *expiry != 0),
        })
    }

    /// Returns whether this record already describes a lease that ends at `expiry`.
    fn covers(&self, lease: Option<&Lease>, expiry: Option<u64>) -> bool {
        let (Some(saved), Some(lease)) = (&self.lease, lease) else { return self.lease.is_none() && lease.is_none() };
        let is_current = match (self.expiry, expiry) {
            (Some(saved), Some(actual)) => {
                (saved.saturating_sub(HOUR.as_secs() + TOLERANCE)..=saved.saturating_add(TOLERANCE)).contains(&actual)
            }
            (saved, actual) => saved == actual,
        };
        is_current
            && *saved == Lease { times: saved.times, ack: saved.ack.clone(), server: saved.server, ..lease.clone() }
    }
}

/// The lease file of one interface.
pub(super) struct LeaseFile {
    pub(super) path: PathBuf,
    /// The content of both blocks, or `None` if they must be written again.
    stored: Option<Record>,
    /// The times of the last writes, newest first.
    writes: [Option<Instant>; MAX_WRITES],
}

impl LeaseFile {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, stored: None, writes: [None; MAX_WRITES] }
    }

    /// Returns the saved lease. It may have expired. If its age is unknown, it lasts for its full duration from now.
    pub(super) fn load(&mut self, mac: Mac, now: Now) -> Option<Lease> {
        let file = File::open(&self.path).ok()?;
        let blocks = OFFSETS.map(|offset| {
            let mut block = [0; BLOCK_SIZE];
            file.read_exact_at(&mut block, offset).ok().map(|()| block)
        });
        let record = blocks.iter().flatten().find_map(|block| Record::decode(block, mac, now.instant))?;

        let mut lease = record.lease.clone();
        if let (Some(lease), Some(expiry), Some(wall)) = (&mut lease, record.expiry, now.wall) {
            let left = Duration::from_secs(expiry.saturating_sub(wall));
            lease.times.expire = now.instant + left.min(lease.times.expire - now.instant);
        }
        self.stored = (blocks[0] == blocks[1]).then_some(record);
        lease
    }

    /// Writes a lease or its absence, unless the file is up to date or has been written too often. Saving the absence
    /// creates the file, so that a lease can be saved once the disk is full.
    pub(super) fn save(&mut self, lease: Option<&Lease>, now: Now) -> io::Result<()> {
        let left = lease.map(|lease| lease.times.expire.saturating_duration_since(now.instant).as_secs());
        let expiry = now.wall.zip(left).map(|(wall, left)| wall + left);
        let is_within = |write: Option<Instant>, time| write.is_some_and(|at| now.instant - at < time);
        let stored = self.stored.as_ref();
        if stored.is_some_and(|stored| stored.covers(lease, expiry)) || is_within(self.writes[MAX_WRITES - 1], HOUR) {
            return Ok(());
        }

        // For a lease that is renewed often, one write also covers the renewals of the next hour.
        let is_frequent = stored.is_some_and(|stored| stored.expiry.is_some()) && is_within(self.writes[0], 2 * HOUR);
        let margin = if is_frequent { HOUR.as_secs() } else { 0 };
        let record = Record { lease: lease.cloned(), expiry: expiry.map(|expiry| expiry + margin) };

        self.stored = None;
        let file = File::options().write(true).create(true).truncate(false).open(&self.path)?;
        let block = record.encode();
        let write = |offset| file.write_all_at(&block, offset).and_then(|()| file.sync_data());
        write(OFFSETS[0])?;
        self.writes.rotate_right(1);
        self.writes[0] = Some(now.instant);
        write(OFFSETS[1])?;

        self.stored = Some(record);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::network::dhcp::reply::tests::datagram;

    const MAC: Mac = [2; 6];
    const START: u64 = 1_800_000_000;

    /// Returns a lease of 200 s.
    fn lease(router: u8, now: Now) -> Lease {
        let ack = datagram(&[51, 4, 0, 0, 0, 200, 3, 4, 10, 0, 0, router]);
        Reply::parse_for(&ack, MAC).expect("a reply").lease(now.instant)
    }

    fn saved_at(wall: Option<u64>) -> tempfile::TempPath {
        let path = tempfile::NamedTempFile::new().expect("a file").into_temp_path();
        let now = Now { instant: Instant::now(), wall };
        LeaseFile::new(path.to_path_buf()).save(Some(&lease(1, now)), now).expect("saved");
        path
    }

    fn seconds_left(path: &tempfile::TempPath, mac: Mac, wall: Option<u64>) -> Option<u64> {
        let now = Now { instant: Instant::now(), wall };
        LeaseFile::new(path.to_path_buf()).load(mac, now).map(|lease| (lease.times.expire - now.instant).as_secs())
    }

    #[test]
    fn lease_ages_only_by_known_clocks() {
        let path = saved_at(Some(START));
        for (wall, left) in [(Some(START + 50), 150), (Some(START + 999), 0), (Some(START - 999), 200), (None, 200)] {
            assert_eq!(seconds_left(&path, MAC, wall), Some(left));
        }
        assert_eq!(seconds_left(&saved_at(None), MAC, Some(START)), Some(200));
    }

    #[test]
    fn copied_card_has_no_lease() {
        assert_eq!(seconds_left(&saved_at(None), [3; 6], None), None);
    }

    #[test]
    fn one_intact_block_is_enough() {
        let path = saved_at(None);
        let intact = fs::read(&path).expect("a file");
        for position in (0..BLOCK_SIZE).step_by(13) {
            let mut damaged = intact.clone();
            for (offset, left) in [(0, Some(200)), (BLOCK_SIZE, None)] {
                damaged[offset + position] ^= 1;
                fs::write(&path, &damaged).expect("written");
                assert_eq!(seconds_left(&path, MAC, None), left, "{position}");
            }
        }
    }

    #[test]
    fn day_of_minutely_renewals_causes_few_writes() {
        for (wall, routers, expected) in [(None, 1, 1), (Some(START), 1, 25), (Some(START), 200, 144)] {
            let dir = tempfile::tempdir().expect("a directory");
            let mut file = LeaseFile::new(dir.path().join("lease"));
            let start = Instant::now();
            let writes = (0..24 * 60).filter(|minute| {
                let now =
                    Now { instant: start + Duration::from_secs(60 * minute), wall: wall.map(|at| at + 60 * minute) };
                file.save(Some(&lease((minute % routers) as u8, now)), now).expect("saved");
                fs::remove_file(&file.path).is_ok()
            });
            assert_eq!(writes.count(), expected);
        }
    }
}
