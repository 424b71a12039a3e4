//! The machines of QEMU that boot Husk's cards. `husk card run`, xtask and the board tests all start from these.

use std::net::SocketAddr;

/// The program that QEMU starts, and that loads a card's boot loader.
#[derive(Debug)]
pub struct Firmware {
    /// Its name in messages.
    pub name: &'static str,
    /// The Debian package that provides it.
    pub package: &'static str,
    /// The path at which that package installs it.
    pub path: &'static str,
    /// QEMU's arguments that precede the path.
    pub arguments: &'static [&'static str],
}

/// The bus of a machine's virtio devices.
#[derive(Clone, Copy, Debug)]
enum Bus {
    Mmio,
    Pci,
}

/// An emulated machine.
#[derive(Debug)]
pub struct Machine {
    /// The name of the board whose cards it boots.
    pub board: &'static str,
    /// The name of QEMU's executable.
    pub program: &'static str,
    /// The Debian package that provides the executable.
    pub package: &'static str,
    arguments: &'static str,
    bus: Bus,
    /// The default firmware.
    pub firmware: Firmware,
    /// Another firmware that boots the same cards.
    pub other_firmware: Option<Firmware>,
    /// Default RAM in MiB.
    pub memory: u32,
    /// RAM in MiB below which the firmware cannot start the kernel.
    pub min_memory: u32,
}

const fn u_boot(path: &'static str, arguments: &'static [&'static str]) -> Firmware {
    Firmware { name: "U-Boot", package: "u-boot-qemu", path, arguments }
}

const fn edk2(package: &'static str, path: &'static str) -> Firmware {
    Firmware { name: "EDK2", package, path, arguments: &["-bios"] }
}

/// With firmware and ACPI, the machine would have no GPIO controller.
const U_BOOT_ARM64: Firmware = u_boot("/usr/lib/u-boot/qemu_arm64/u-boot.bin", &["-machine", "acpi=off", "-bios"]);

static MACHINES: [Machine; 5] = [
    Machine {
        board: "virt-aarch64",
        program: "qemu-system-aarch64",
        package: "qemu-system-arm",
        arguments: "-M virt -cpu cortex-a53",
        bus: Bus::Mmio,
        firmware: U_BOOT_ARM64,
        other_firmware: None,
        memory: 256,
        min_memory: 128,
    },
    Machine {
        board: "virt-armv7",
        program: "qemu-system-arm",
        package: "qemu-system-arm",
        arguments: "-M virt,highmem=off -cpu cortex-a15",
        bus: Bus::Mmio,
        firmware: u_boot("/usr/lib/u-boot/qemu_arm/u-boot.bin", &["-bios"]),
        other_firmware: None,
        memory: 256,
        min_memory: 128,
    },
    Machine {
        board: "virt-riscv64",
        program: "qemu-system-riscv64",
        package: "qemu-system-misc",
        arguments: "-M virt",
        bus: Bus::Mmio,
        firmware: u_boot("/usr/lib/u-boot/qemu-riscv64_smode/u-boot.bin", &["-kernel"]),
        other_firmware: None,
        memory: 256,
        // U-Boot loads the initramfs at 195 MiB, and reserves the end of the RAM.
        min_memory: 256,
    },
    Machine {
        board: "uefi-aarch64",
        program: "qemu-system-aarch64",
        package: "qemu-system-arm",
        arguments: "-M virt -cpu cortex-a53 -boot menu=on,splash-time=0",
        bus: Bus::Pci,
        firmware: edk2("qemu-efi-aarch64", "/usr/share/qemu-efi-aarch64/QEMU_EFI.fd"),
        other_firmware: Some(U_BOOT_ARM64),
        memory: 512,
        min_memory: 256,
    },
    Machine {
        board: "uefi-x86-64",
        program: "qemu-system-x86_64",
        package: "qemu-system-x86",
        arguments: "-M q35 -cpu Nehalem -vga none",
        bus: Bus::Pci,
        firmware: edk2("ovmf", "/usr/share/ovmf/OVMF.fd"),
        other_firmware: None,
        memory: 512,
        min_memory: 256,
    },
];

impl Machine {
    /// Returns all machines.
    pub fn all() -> &'static [Self] {
        &MACHINES
    }

    /// Returns the machine that boots the cards of a board, if QEMU has one.
    pub fn for_board(board: &str) -> Option<&'static Self> {
        MACHINES.iter().find(|machine| machine.board == board)
    }

    /// Returns QEMU's arguments without the firmware, the memory, the network and the console. `disk` is the value of
    /// the drive's option `file`.
    pub fn arguments(&self, disk: &str) -> Vec<String> {
        let (block, random) = match self.bus {
            Bus::Mmio => ("virtio-blk-device,drive=data", "virtio-rng-device"),
            // With a boot order, EDK2 does not start its network stack. That requests random numbers from a timer, which
            // can interrupt another request and make the firmware wait for it forever.
            Bus::Pci => ("virtio-blk-pci,drive=data,bootindex=100", "virtio-rng-pci"),
        };

        let drive = format!("file={disk},format=raw,if=none,id=data");
        let devices = ["-drive", &drive, "-device", block, "-device", random];
        self.arguments.split(' ').chain(devices).map(String::from).collect()
    }

    /// Returns QEMU's model of the network interface. It has no ROM for booting from the network.
    pub fn network_device(&self) -> &'static str {
        match self.bus {
            Bus::Mmio => "virtio-net-device",
            Bus::Pci => "virtio-net-pci,romfile=",
        }
    }
}

/// Returns the value of `-netdev` for an isolated network with the ID `net`, which forwards `api` to the board's API.
pub fn user_network(api: SocketAddr) -> String {
    // Pods may connect to any address, so without `restrict` they would reach the workstation's network.
    format!("user,id=net,restrict=on,hostfwd=tcp:{api}-:6443")
}
