//! A guest's own account of its work.

use alloc::string::String;
use alloc::vec::Vec;

/// The name of the log line that counts duties, and of the duty that fails if that line is malformed.
pub const COUNTS_LINE: &str = "husk.dev/working";
/// The name of the log line that lists duties, and of the duty that fails if that line is malformed.
pub const DUTIES_LINE: &str = "husk.dev/duties";

/// A guest's report about its duties, such as the registers that it reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkReport {
    /// Number of duties that the guest fulfils.
    pub working: u32,
    /// Number of the other duties.
    pub failing: u32,
    /// The reason why one of them fails.
    pub cause: String,
    /// All duties, each name once. It is empty if the guest only counts them.
    pub duties: Vec<DutyReport>,
}

/// The state of one duty of a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DutyReport {
    /// The duty's name, such as `meter/voltage`.
    pub name: String,
    /// The word that describes its failure, or `None` if the guest fulfils it.
    pub symptom: Option<String>,
}

impl WorkReport {
    /// Returns whether the guest fulfils none of its duties.
    pub const fn is_idle(&self) -> bool {
        self.working == 0 && self.failing > 0
    }

    /// Returns whether the only duty stands for a malformed line. The cause then has the remedy.
    pub fn is_malformed(&self) -> bool {
        matches!(&self.duties[..], [duty] if [COUNTS_LINE, DUTIES_LINE].contains(&&*duty.name))
    }
}
