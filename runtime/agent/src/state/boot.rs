//! Identity of the current boot.

use husk_node::host::clock::uptime;
use husk_store::Boot;

/// Returns the ID and uptime of the current boot.
pub(crate) fn boot() -> Boot {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    Boot { id: id.trim().to_owned(), uptime: uptime() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boot_has_an_id() {
        assert!(!boot().id.is_empty());
    }
}
