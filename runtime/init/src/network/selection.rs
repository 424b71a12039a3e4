//! Decides which interfaces carry their addresses. The interfaces are always given in order of preference.

/// Returns the position of the interface for the static addresses: the first with a link, or else the `current` one.
pub(super) fn static_holder(has_carrier: &[bool], current: Option<usize>) -> usize {
    has_carrier.iter().position(|has_carrier| *has_carrier).or(current).unwrap_or(0)
}

/// Returns whether the interface at `position` uses its lease. `is_confirmed` has an entry for each interface, which is
/// true if it has a link, and a server has granted its lease since that link came up.
///
/// Any other lease stays in use only while no interface is confirmed. Connections then survive a short loss of the only
/// link, but a dead link attracts no traffic that a working one could carry.
pub(super) fn uses_lease(is_confirmed: &[bool], position: usize) -> bool {
    is_confirmed.get(position) == Some(&true) || !is_confirmed.contains(&true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn static_address_follows_the_first_link() {
        assert_eq!(static_holder(&[false, false], None), 0);
        assert_eq!(static_holder(&[false, true], Some(0)), 1);
        assert_eq!(static_holder(&[false, false], Some(1)), 1);
        assert_eq!(static_holder(&[true, true], Some(1)), 0);
    }

    #[test]
    fn dead_link_yields_only_to_a_working_one() {
        assert!(uses_lease(&[false, false], 0));
        assert!(!uses_lease(&[false, true], 0));
        assert!(uses_lease(&[true, true], 0) && uses_lease(&[true, true], 1));
    }
}
