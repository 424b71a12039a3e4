//! Chooses the positions of a frame's pages, and avoids those that cannot be written.

use std::io;

use super::{Journal, MARGIN, OnDurable, capacity_for};
use crate::error::{is_full, lacks_body};
use crate::page::Page;

/// Number of further positions that are tried for a page. They are spread over the free ones, because bad sectors come
/// in runs.
const ALTERNATIVES: usize = 4;

impl Journal {
    /// Durably writes the pages of a frame to free positions, and returns those. One working file is sufficient.
    pub(super) fn place(
        &mut self,
        count: usize,
        page: &dyn Fn(usize) -> io::Result<Page>,
        on_durable: OnDurable<'_>,
    ) -> io::Result<Vec<usize>> {
        let mut positions = self.first_free(count);
        let first = self.mirror.write(0, &positions, page).inspect(|()| on_durable());
        let results = [first, self.mirror.write(1, &positions, page)];
        let has_pages = [results[0].is_ok(), results[1].is_ok()];
        let mut is_complete = has_pages;

        // A file that keeps failing does not slow down every commit while the other one works.
        let is_retried = [0, 1].map(|copy| {
            results[copy].as_ref().is_err_and(may_be_local) && !(self.mirror.is_stale[copy] && is_complete[1 - copy])
        });
        if is_retried.contains(&true) {
            is_complete = [0, 1].map(|copy| is_complete[copy] || is_retried[copy]);
            let mut spare = self.first_free(usize::MAX).split_off(count);
            // A failed sync does not identify the page, so each gets its own.
            for (index, position) in positions.iter_mut().enumerate() {
                if is_complete.contains(&true) {
                    is_complete = self.place_page(&page(index)?, position, &mut spare, is_complete, has_pages);
                }
            }
        }

        self.needs_healing |= results.iter().any(Result::is_err);
        if !is_complete.contains(&true) {
            let [first, second] = results;
            return first.and(second).map(|()| positions);
        }

        for (is_stale, is_complete) in self.mirror.is_stale.iter_mut().zip(is_complete) {
            *is_stale |= !is_complete;
        }
        Ok(positions)
    }

    /// Extends the files and prefers the new pages, after a write has found no free page that works.
    pub(crate) fn move_to_new_pages(&mut self, cause: io::Error) -> io::Result<()> {
        let old = self.capacity;
        let added = capacity_for(self.sizes.pages());
        if !may_be_local(&cause) || old > 2 * added || self.grow_to(old + added).is_err() {
            return Err(cause);
        }

        self.avoided.extend(0..old);
        Ok(())
    }

    /// Avoids the positions of a failed repair, unless their number shows that the whole file fails.
    pub(super) fn avoid_unrepaired(&mut self, positions: &[usize], error: &io::Error) {
        if positions.len() <= MARGIN / 2 && may_be_local(error) {
            for position in positions {
                self.avoid(*position);
                self.needs_snapshot |= !self.free.contains(position);
            }
        }
    }

    /// Returns the number of free positions that are not avoided.
    pub(super) fn usable(&self) -> usize {
        self.free.len() - self.avoided.iter().filter(|position| self.free.contains(position)).count()
    }

    /// Returns up to `count` free positions. The avoided ones come last.
    pub(super) fn first_free(&self, count: usize) -> Vec<usize> {
        let preferred = self.free.iter().filter(|position| !self.avoided.contains(position));
        let avoided = self.avoided.iter().filter(|position| self.free.contains(position));
        preferred.chain(avoided).copied().take(count).collect()
    }

    /// Writes a page to `position`, or moves it to a spare one at which more of the `wanted` files accept it. Returns
    /// which of those files have the page. A file that has it at `position` is not put at risk by another write there.
    fn place_page(
        &mut self,
        page: &Page,
        position: &mut usize,
        spare: &mut Vec<usize>,
        wanted: [bool; 2],
        has_page: [bool; 2],
    ) -> [bool; 2] {
        let first = *position;
        let write = |at| {
            let accepts =
                |copy: usize| (at == first && has_page[copy]) || self.mirror.write(copy, &[at], &|_| Ok(*page)).is_ok();
            [0, 1].map(|copy| accepts(copy) && wanted[copy])
        };

        let mut best = write(first);
        for attempt in 0..ALTERNATIVES {
            if best == wanted || spare.is_empty() {
                break;
            }

            let other = spare.remove((spare.len() - 1) * attempt / (ALTERNATIVES - 1));
            let written = write(other);
            if written == wanted || (written.contains(&true) && !best.contains(&true)) {
                best = written;
                *position = other;
            }
        }

        if *position != first {
            self.avoid(first);
        }
        best
    }

    /// The limit bounds the growth of the files on a disk that fails at random.
    fn avoid(&mut self, position: usize) {
        if self.avoided.len() < 2 * capacity_for(self.sizes.pages()) {
            self.avoided.insert(position);
        }
    }
}

/// Returns whether a write may succeed at another position.
pub(super) fn may_be_local(error: &io::Error) -> bool {
    !is_full(error) && !lacks_body(error) && error.kind() != io::ErrorKind::ReadOnlyFilesystem
}
