//! Puts a pod on a board over several passes: it chooses the places, starts the upload, and orders the board to run it.

use std::sync::Arc;

use anyhow::Result;
use husk_apiserver::Shared;
use husk_mcu_wire::SECTOR;
use husk_mcu_wire::bundle::{BundleError, DIGEST};
use husk_mcu_wire::node::v3::MAX_CHECKED;
use husk_mcu_wire::node::{self, Area, Change, FIRST_PLACE, Refusal, Resident, State};

use super::document::{CREATING, Obstacle, label};
use super::places::FreePlaces;
use super::pods::{Pass, is_wanted};
use super::session::Session;
use super::upload::{self, Position, Upload};
use crate::code::Firmware;

fn places_for(bundle: &[u8]) -> u8 {
    bundle.len().div_ceil(SECTOR) as u8
}

impl Session<'_> {
    /// Takes the next step towards running a bundle instead of `old`. Returns the obstacle, if one remains.
    pub(super) async fn put(
        &mut self,
        pod: &Shared,
        bundle: Arc<[u8]>,
        old: Option<Resident>,
        pass: &mut Pass,
    ) -> Result<Option<Obstacle>> {
        let count = node::places(self.board);
        let size = places_for(&bundle);
        let free = FreePlaces::new(count, &pass.residents);

        // A board has one more place than pods, for a replacement.
        if old.is_none() && pass.residents.iter().filter(|resident| is_wanted(resident)).count() + 1 >= count {
            pass.needs_room = true;
            return Ok(Some(Obstacle::new("OutOfpods", format!("the board has room for {} pods", count - 1))));
        }
        let Some(best) = free.best_fit(size, self.turn()) else {
            return Ok(Some(request_room(free, size, old, pass)));
        };

        let current = self.node.handle.live().upload.clone();
        let upload = match current {
            Some(upload) if upload.label != label(pod) => {
                return Ok(Some(Obstacle::new(CREATING, "the gateway is writing another pod to the board")));
            }
            Some(upload) if upload.bundle == bundle && free.run_from(upload.place) >= size => upload,
            _ => {
                let place = self.preferred_place(pod, free, &bundle).await?.unwrap_or(best);
                let upload = Upload { label: label(pod), place, bundle, progress: Ok(Position::default()) };
                self.node.handle.live().upload = Some(upload.clone());
                self.node.handle.0.upload_started.notify_one();
                upload
            }
        };

        match upload.progress {
            Ok(position) if position.written < upload.bundle.len() => {
                pass.is_uploading = true;
                let progress = position.describe(upload.bundle.len());
                Ok(Some(Obstacle::new(CREATING, format!("the gateway is writing the pod to the board: {progress}"))))
            }
            _ => self.complete(pod, upload, old, pass).await,
        }
    }

    /// Returns the place of an interrupted upload of this bundle, or one that has its code, or else the best one that has
    /// not just failed.
    async fn preferred_place(&self, pod: &Shared, free: FreePlaces, bundle: &[u8]) -> Result<Option<u8>> {
        let free = free.without(self.node.failed_places.clone());
        let size = places_for(bundle);

        // Where no pod spans places, all of them take turns, which spreads the wear.
        let count = node::places(self.board) as u8;
        if let (Firmware::Version2, Some(hello)) = (self.target.firmware, &self.hello) {
            let start = (hello.serial % u32::from(count)) as u8;
            return Ok((start..count).chain(0..start).find(|place| free.run_from(*place) > 0));
        }

        // The second block is code. Pods that run to completion come often, and would wear out one place.
        let (blocks, _) = bundle.as_chunks::<{ MAX_CHECKED as usize }>();
        let code = blocks.get(1).filter(|_| pod["spec"]["restartPolicy"] == "Always").map(|block| &block[..]);
        for (offset, sample) in [(0, &bundle[..DIGEST.end])].into_iter().chain(code.map(|code| (MAX_CHECKED, code))) {
            for place in (0..count).filter(|place| free.run_from(*place) >= size) {
                match upload::has_content(self.line, Area::Place(place), offset, sample).await {
                    Ok(true) => return Ok(Some(place)),
                    Err(error) if !error.is::<Refusal>() => return Err(error),
                    _ => {}
                }
            }
        }
        Ok(free.best_fit(size, self.turn()))
    }

    /// Returns a number that increases with each pod that comes and goes, which takes two orders.
    fn turn(&self) -> u8 {
        self.hello.as_ref().map_or(0, |hello| (hello.serial / 2) as u8)
    }

    /// Orders the board to run the bundle of an upload that has ended, or reports why it cannot.
    async fn complete(
        &mut self,
        pod: &Shared,
        Upload { label, place, bundle, progress }: Upload,
        old: Option<Resident>,
        pass: &mut Pass,
    ) -> Result<Option<Obstacle>> {
        let places = place..place + places_for(&bundle);
        let change = Change::Put { place, digest: bundle[DIGEST].try_into()?, replaces: old.map(|old| old.serial) };
        self.node.handle.live().pods.insert(FIRST_PLACE + place, pod.clone());

        let ordered = match progress {
            Ok(_) => self.node.handle.order(change).await,
            Err(refusal) => Err(refusal.into()),
        };
        self.node.handle.live().upload = None;

        match ordered.map_err(anyhow::Error::downcast::<Refusal>) {
            Ok(serial) => {
                self.warned.remove(&label);
                self.labels.insert(serial, label);
                self.node.failed_places = 0..0;
                pass.residents.push(Resident { place, serial, state: State::Waiting });
                pass.residents.extend(places.skip(1).map(Resident::continuation));
                Ok(None)
            }
            // The board is about to restart.
            Err(Ok(Refusal::Busy)) => Ok(None),
            Err(Ok(refusal)) => {
                let obstacle = Obstacle::new("CodeRefused", refusal.to_string());
                // The transfer itself may have gone wrong, or another place may be intact.
                let is_transient = matches!(refusal, Refusal::Flash | Refusal::Bundle(BundleError::Digest));
                if is_transient {
                    self.node.failed_places = places;
                }
                self.node.documents.refuse(pod, if is_transient { Arc::default() } else { bundle }, obstacle.clone());
                Ok(Some(obstacle))
            }
            Err(Err(error)) => Err(error),
        }
    }
}

/// Records that a pod lacks `size` consecutive places, and returns that obstacle.
fn request_room(free: FreePlaces, size: u8, old: Option<Resident>, pass: &mut Pass) -> Obstacle {
    let displaced = old.filter(|old| free.after_removal(old.place, &pass.residents).best_fit(size, 0).is_some());
    pass.needs_room = true;
    pass.displaced = pass.displaced.or(displaced);

    let remedy = match displaced {
        Some(_) => "its previous version is stopped first, unless another pod leaves",
        None => "delete another pod, make its modules smaller, or give its Deployment the strategy Recreate",
    };
    let needed = usize::from(size) * (SECTOR >> 10);
    Obstacle::new("OutOfflash", format!("the pod needs {needed} KiB of free flash in one piece: {remedy}"))
}
