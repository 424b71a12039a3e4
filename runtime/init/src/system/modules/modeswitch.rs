//! Switches USB modems that start as a CD drive to their network mode, with SCSI commands that are sent through usbfs.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

use super::index::is_match;
use crate::journal::log;

/// A sequence of SCSI commands, each with the length that its wrapper declares.
type Commands = &'static [(u8, &'static [u8])];

/// PREVENT ALLOW MEDIUM REMOVAL, and START STOP UNIT with the eject bit.
const EJECT: Commands = &[(6, &[0x1e]), (6, &[0x1b, 0, 0, 0, 2])];
/// The vendor's own command.
const HUAWEI: Commands = &[(0, &[0x11, 0x06, 0x20, 0, 0, 0x01, 0x01, 0, 0x01])];
/// Patterns for the vendor and product IDs that modems have before the switch.
const MODEMS: [(&str, Commands); 4] =
    [("12D1:1F[01]?", HUAWEI), ("12D1:14FE", HUAWEI), ("12D1:157D", HUAWEI), ("19D2:1225", EJECT)];
/// The kernel option that lists further modems to eject.
const OPTION: &str = "husk.eject=";

/// `USBDEVFS_BULK` and `USBDEVFS_DISCONNECT_CLAIM` of linux/usbdevice_fs.h.
const BULK: Opcode = opcode::read_write::<Transfer>(b'U', 2);
const DISCONNECT_CLAIM: Opcode = opcode::read::<Claim>(b'U', 27);
/// The bit in the address of an endpoint that sends to the host.
const DIRECTION_IN: u32 = 0x80;
const TIMEOUT_MILLISECONDS: u32 = 3000;

/// An interface number, flags and a driver's name. Zeros take the first interface from any driver.
type Claim = [u32; 66];

#[repr(C)]
struct Transfer {
    endpoint: u32,
    length: u32,
    timeout: u32,
    data: *mut u8,
}

/// Returns the commands for the USB interface with this alias, if it is the drive of a modem.
pub(super) fn commands(alias: &str, command_line: &str) -> Option<Commands> {
    // The first interface is mass storage with the bulk-only transport.
    if !is_match(b"usb:v*ic08isc??ip50in00", alias.as_bytes()) {
        return None;
    }

    let id = alias.get(5..14)?.replace('p', ":");
    if super::option_values(command_line, OPTION).iter().any(|listed| listed.eq_ignore_ascii_case(&id)) {
        return Some(EJECT);
    }
    MODEMS.iter().find(|(pattern, _)| is_match(pattern.as_bytes(), id.as_bytes())).map(|(_, commands)| *commands)
}

/// Sends commands to an interface in sysfs, and logs the result.
pub(super) fn switch(interface: &Path, commands: Commands) {
    let name = interface.display();

    // A modem that is still starting may ignore the first attempt.
    match send(interface, commands).or_else(|_| send(interface, commands)) {
        Err(error) if interface.exists() => log(format_args!("{name}: cannot switch the modem: {error}; replug it")),
        _ => log(format_args!("{name}: switching the modem to its network mode")),
    }
}

fn send(interface: &Path, commands: Commands) -> io::Result<()> {
    let name = super::devices::property(&interface.join(".."), "DEVNAME=").ok_or(io::ErrorKind::NotFound)?;
    let device = File::options().read(true).write(true).open(Path::new("/dev").join(name))?;
    let output = bulk_endpoint(interface, 0)?;
    let input = bulk_endpoint(interface, DIRECTION_IN)?;

    // SAFETY: the kernel reads one `usbdevfs_disconnect_claim`, which has the size of a `Claim`.
    unsafe { ioctl(&device, Updater::<DISCONNECT_CLAIM, Claim>::new(&mut [0; 66])) }?;

    for (length, command) in commands {
        transfer(&device, output, &mut wrap(*length, command))?;
        // A modem may disconnect before it has sent the status.
        let _ = transfer(&device, input, &mut [0; 13]);
    }
    Ok(())
}

fn bulk_endpoint(interface: &Path, direction: u32) -> io::Result<u32> {
    let is_bulk = |address: &u32| {
        fs::read_to_string(interface.join(format!("ep_{address:02x}/type"))).is_ok_and(|kind| kind == "Bulk\n")
    };
    Ok((direction + 1..direction + 16).find(is_bulk).ok_or(io::ErrorKind::NotFound)?)
}

/// Returns the command block wrapper of a command without data.
fn wrap(length: u8, command: &[u8]) -> [u8; 31] {
    let mut wrapper = [0; 31];
    wrapper[..8].copy_from_slice(b"USBC\x12\x34\x56\x78");
    wrapper[14] = length;
    wrapper[15..][..command.len()].copy_from_slice(command);
    wrapper
}

fn transfer(device: &File, endpoint: u32, data: &mut [u8]) -> io::Result<()> {
    let mut transfer =
        Transfer { endpoint, length: data.len() as u32, timeout: TIMEOUT_MILLISECONDS, data: data.as_mut_ptr() };

    // SAFETY: the kernel accesses at most `length` bytes of `data`, and only during the call.
    Ok(unsafe { ioctl(device, Updater::<BULK, Transfer>::new(&mut transfer)) }?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_drives_of_modems_are_switched() {
        for (id, interface, expected) in [
            ("12D1p1F01", "ic08isc06ip50in00", Some(HUAWEI)),
            ("19D2p1225", "ic08isc06ip50in00", Some(EJECT)),
            ("2001pAB00", "ic08isc06ip50in00", Some(EJECT)),
            // The card reader of a modem that has switched, and an ordinary drive.
            ("2001pAB00", "ic08isc06ip50in02", None),
            ("0781p5567", "ic08isc06ip50in00", None),
            ("12D1p1F01", "ic02isc06ip00in00", None),
        ] {
            let alias = format!("usb:v{id}d0102dc00dsc00dp00{interface}");
            assert_eq!(commands(&alias, "quiet husk.eject=1234:5678,2001:ab00\n"), expected, "{alias}");
        }
    }

    #[test]
    fn huawei_gets_the_message_of_usb_modeswitch() {
        let message = wrap(HUAWEI[0].0, HUAWEI[0].1).map(|byte| format!("{byte:02x}")).concat();
        assert_eq!(message, "55534243123456780000000000000011062000000101000100000000000000");
    }
}
