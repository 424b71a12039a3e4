//! Searches a queue without affecting its delivery.

use super::{Queue, Record, format};

impl Queue {
    /// Visits the records from a sequence number to the end of their segment, and returns that end.
    ///
    /// An unreadable segment is omitted. Its records are still delivered in their turn.
    pub(crate) fn inspect(&self, from: u64, mut visit: impl FnMut(&Record)) -> u64 {
        if from >= self.tail_start || self.segments.is_empty() {
            self.tail.range(self.tail.partition_point(|record| record.sequence < from)..).for_each(visit);
            return self.end;
        }

        let index = self.segments.partition_point(|segment| segment.first <= from).saturating_sub(1);
        let segment = self.segments[index];
        let wanted = from..self.segment_end(index);

        let mut bytes = vec![0; segment.len];
        if self.disk.read(segment.file(), 0, &mut bytes).is_ok() {
            for (record, _) in format::scan(&bytes, 0).filter(|(record, _)| wanted.contains(&record.sequence)) {
                visit(&record);
            }
        }
        wanted.end
    }
}
