//! Decides which interfaces carry their addresses. The interfaces are always given in order of preference.

use super::address::Address;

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

/// Returns the address of an interface that has a link, but whose lease yields to the confirmed ones in `in_use`. Its
/// server may only be down, so it still serves its own subnet, unless another interface does.
pub(super) fn subnet_only(leased: Address, in_use: &[Address]) -> Option<Address> {
    (!in_use.iter().any(|other| other.overlaps(&leased))).then_some(Address { gateway: None, ..leased })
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
    fn unconfirmed_lease_serves_only_a_subnet_of_its_own() {
        let address = |text| Address::parse(text, Some([10, 1, 0, 1].into())).expect(text);
        let leased = address("10.1.0.7/24");
        assert_eq!(subnet_only(leased, &[address("10.1.1.7/24")]), Address::parse("10.1.0.7/24", None));
        assert_eq!(subnet_only(leased, &[address("10.1.1.7/23")]), None);
    }

    #[test]
    fn dead_link_yields_only_to_a_working_one() {
        assert!(uses_lease(&[false, false], 0));
        assert!(!uses_lease(&[false, true], 0));
        assert!(uses_lease(&[true, true], 0) && uses_lease(&[true, true], 1));
    }
}
