//! Pod networking: IP addresses, and the `hosts` and `resolv.conf` files of containers.

pub(crate) mod addresses;
pub(crate) mod node_files;
