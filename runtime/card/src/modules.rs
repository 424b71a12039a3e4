//! Selects kernel modules with their dependencies, from a directory that `depmod` has indexed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::path::Path;

use husk_slots::LARGE_SLOT_SIZE;

use crate::error::Error;
use crate::files::{Files, read_file};

const DEPENDENCIES: &str = "modules.dep";
const ALIASES: &str = "modules.alias";
const SOFT_DEPENDENCIES: &str = "modules.softdep";

/// The modules that init needs whatever the hardware is. ext4 requests its checksum and its ciphers only when it needs them.
pub const ESSENTIAL: &str = "crc32c_generic ext4 overlay vfat nls_cp437 nls_ascii evdev i2c_dev efivarfs xts cts";

// In these lists a word is a directory below `kernel`, or the name of a module. A `!` excludes one.

/// The drivers that may be needed to reach the card, its watchdog, its TPM and a keyboard.
const EARLY_DRIVERS: &str = "drivers/bus drivers/char/hw_random drivers/char/tpm drivers/clk drivers/dma drivers/firmware \
    drivers/gpio drivers/hwspinlock drivers/i2c/busses drivers/i2c/muxes drivers/interconnect drivers/irqchip drivers/mailbox \
    drivers/memory drivers/mfd drivers/mmc drivers/mux drivers/nvmem drivers/pci drivers/phy drivers/pinctrl drivers/pmdomain \
    drivers/regulator drivers/reset drivers/rtc drivers/soc drivers/spi drivers/spmi drivers/usb/cdns3 drivers/usb/chipidea \
    drivers/usb/dwc2 drivers/usb/dwc3 drivers/usb/host drivers/usb/phy drivers/watchdog ahci ahci_platform ata_piix button \
    gpio_keys nvme onboard_usb_dev sd_mod uas usb_storage virtio_blk virtio_mmio virtio_pci virtio_scsi ahci_dwc hid_generic \
    governor_userspace imx_bus loop simatic_ipc ufshcd_pci usbhid";

/// The other drivers that a gateway may need: no displays, cameras, sound, radios or equipment of data centres.
pub const GATEWAY_DRIVERS: &str = "crypto arch/arm64/crypto drivers/acpi drivers/ata drivers/char/ipmi drivers/cpufreq \
    drivers/crypto/caam drivers/extcon drivers/hwmon drivers/i2c drivers/iio/adc drivers/leds drivers/net/can drivers/net/dsa \
    drivers/net/ethernet drivers/net/mdio drivers/net/pcs drivers/net/phy drivers/net/usb drivers/pwm drivers/remoteproc \
    drivers/thermal drivers/tty/serial drivers/usb/serial drivers/usb/typec fs/exfat net/8021q net/can net/dsa aesni_intel \
    at24 atkbd cdc_acm efi_pstore hid_a4tech hid_apple hid_belkin hid_cherry hid_chicony hid_cypress hid_ezkey hid_holtek_kbd \
    hid_kye hid_lenovo hid_logitech hid_logitech_dj hid_logitech_hidpp hid_microsoft hid_monterey hid_ortek hid_primax \
    hid_generic nls_utf8 usbhid virtio_net !drivers/net/ethernet/cavium !drivers/net/ethernet/chelsio \
    !drivers/net/ethernet/emulex !drivers/net/ethernet/mellanox !drivers/net/ethernet/netronome !drivers/net/ethernet/qlogic \
    !drivers/net/ethernet/sfc";

/// The parts of a vendor's kernel that no slot has room for. Any other module may be the reason for using that kernel.
const NOT_FROM_VENDORS: &str = "* !sound !drivers/gpu !drivers/media !drivers/infiniband !drivers/md !drivers/staging/media \
    !fs/btrfs !fs/ceph !fs/f2fs !fs/gfs2 !fs/nfs !fs/nfsd !fs/ocfs2 !fs/smb !fs/xfs";

/// A kernel's modules, with the index files of `depmod`.
#[derive(Clone, Debug, Default)]
pub struct Modules(pub Files);

/// The path of each module, and the paths of those that it needs, in the reverse of their load order.
type Dependencies<'a> = BTreeMap<&'a str, Vec<&'a str>>;

impl Modules {
    /// Reads the modules of a directory that `selection` lists, and all that they need.
    pub fn read(dir: &Path, selection: &str) -> Result<Self, Error> {
        if !dir.join(DEPENDENCIES).is_file() {
            let remedy = "name the directory lib/modules/VERSION, and run `depmod` for it if necessary";
            return Err(Error::Invalid(format!("{}: has no {DEPENDENCIES}; {remedy}", dir.display())));
        }

        let mut index = Files::new();
        for name in [DEPENDENCIES, ALIASES, SOFT_DEPENDENCIES].into_iter().filter(|name| dir.join(name).exists()) {
            index.insert(name.into(), read_file(&dir.join(name))?);
        }
        Self(index).subset(selection, &|path| read_file(&dir.join(path)))
    }

    /// Like [`read`](Self::read), with all that a UEFI card has.
    pub fn read_for_gateways(dir: &Path) -> Result<Self, Error> {
        Self::read(dir, &format!("{ESSENTIAL} {EARLY_DRIVERS} {GATEWAY_DRIVERS}"))
    }

    /// Reads the modules of a vendor's kernel. They are decompressed, because not every kernel can do that.
    pub fn read_from_vendor(dir: &Path) -> Result<Self, Error> {
        let mut plain = Files::new();
        for (path, content) in Self::read(dir, NOT_FROM_VENDORS)?.0 {
            let (stem, compression) = path.split_once(".ko.").unwrap_or((&path, ""));
            let content = match path.as_str() {
                DEPENDENCIES => {
                    let text = String::from_utf8_lossy(&content).into_owned();
                    [".ko.xz", ".ko.zst", ".ko.gz"].iter().fold(text, |text, end| text.replace(end, ".ko")).into_bytes()
                }
                _ => decompress(compression, content).map_err(Error::io(&dir.join(&path)))?,
            };
            plain.insert(if compression.is_empty() { path } else { format!("{stem}.ko") }, content);
        }
        Ok(Self(plain))
    }

    /// Returns whether there is a module with this name.
    pub fn contains(&self, module: &str) -> bool {
        self.dependencies().keys().any(|path| name(path) == module.replace('-', "_"))
    }

    /// Returns the text of `modules.alias`.
    pub fn aliases(&self) -> &str {
        self.text(ALIASES)
    }

    /// Returns the modules that init needs before it can mount the slot.
    pub fn early(&self) -> Result<Self, Error> {
        let missing = |path: &str| Error::Invalid(format!("the module {path} is missing; get a new copy"));
        let read = |path: &str| self.0.get(path).cloned().ok_or_else(|| missing(path));
        self.subset(&format!("{ESSENTIAL} {EARLY_DRIVERS}"), &read)
    }

    /// Returns the [`early`](Self::early) modules, and the file `order` with the essential ones.
    pub(crate) fn for_initramfs(&self) -> Result<Files, Error> {
        let mut early = self.early()?.0;

        let dependencies = self.dependencies();
        let mut order: Vec<&str> = Vec::new();
        for wanted in ESSENTIAL.split(' ') {
            let Some((path, needed)) = dependencies.iter().find(|(path, _)| name(path) == wanted) else { continue };
            let new: Vec<_> = needed.iter().rev().chain([path]).filter(|path| !order.contains(path)).collect();
            order.extend(new);
        }
        early.insert("order".into(), order.join("\n").into_bytes());
        Ok(early)
    }

    fn text(&self, file: &str) -> &str {
        self.0.get(file).and_then(|bytes| std::str::from_utf8(bytes).ok()).unwrap_or_default()
    }

    fn dependencies(&self) -> Dependencies<'_> {
        let lines = self.text(DEPENDENCIES).lines().filter_map(|line| line.split_once(':'));
        lines.map(|(path, needed)| (path, needed.split_whitespace().collect())).collect()
    }

    fn subset(&self, selection: &str, read: &dyn Fn(&str) -> Result<Vec<u8>, Error>) -> Result<Self, Error> {
        let dependencies = self.dependencies();
        let paths: BTreeMap<String, &str> = dependencies.keys().map(|path| (name(path), *path)).collect();
        let soft_lines = || self.text(SOFT_DEPENDENCIES).lines().map(|line| line.split_whitespace().skip(1));
        let aliases = self.aliases().lines().filter_map(|line| line.strip_prefix("alias ")?.split_once(' '));
        let aliases: Vec<_> = aliases.filter(|(alias, _)| !alias.contains('*')).collect();

        let mut chosen = BTreeSet::new();
        let mut pending: Vec<&str> = dependencies.keys().copied().filter(|path| is_selected(selection, path)).collect();
        while let Some(path) = pending.pop() {
            if chosen.insert(path) {
                let own = name(path);
                let soft = soft_lines().filter_map(|mut words| (words.next()? == own).then_some(words)).flatten();
                for word in soft {
                    let aliased = aliases.iter().filter(|(alias, _)| *alias == word).map(|(_, module)| *module);
                    pending.extend(aliased.chain([word]).filter_map(|module| paths.get(&name(module))));
                }
                pending.extend(dependencies.get(path).into_iter().flatten());
            }
        }

        let names: BTreeSet<String> = chosen.iter().map(|path| name(path)).collect();
        let mut files =
            chosen.iter().map(|path| Ok(((*path).to_owned(), read(path)?))).collect::<Result<Files, Error>>()?;
        // The word of each line that names its module.
        for (file, position) in [(DEPENDENCIES, 0), (ALIASES, 2), (SOFT_DEPENDENCIES, 1)] {
            let is_kept =
                |line: &&str| line.split_whitespace().nth(position).is_some_and(|word| names.contains(&name(word)));
            let kept: String = self.text(file).split_inclusive('\n').filter(is_kept).collect();
            files.insert(file.into(), kept.into_bytes());
        }
        Ok(Self(files))
    }
}

/// Returns the kernel's name of a module, such as `gpio_keys` for `kernel/drivers/input/gpio-keys.ko.xz`.
fn name(path: &str) -> String {
    let file = path.rsplit('/').next().unwrap_or(path);
    file.split('.').next().unwrap_or(file).replace('-', "_")
}

fn is_selected(selection: &str, path: &str) -> bool {
    let own = name(path);
    let inside = path.strip_prefix("kernel/").unwrap_or(path);
    let matches =
        |word: &str| word == "*" || word == own || inside.strip_prefix(word).is_some_and(|rest| rest.starts_with('/'));

    let words = || selection.split_whitespace();
    words().any(matches) && !words().filter_map(|word| word.strip_prefix('!')).any(matches)
}

fn decompress(extension: &str, content: Vec<u8>) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    match extension {
        "" => return Ok(content),
        "xz" => lzma_rs::xz_decompress(&mut content.as_slice(), &mut plain).map_err(io::Error::other)?,
        "gz" => drop(flate2::bufread::GzDecoder::new(&content[..]).take(LARGE_SLOT_SIZE).read_to_end(&mut plain)?),
        _ => {
            let decoder = ruzstd::decoding::StreamingDecoder::new(&content[..]).map_err(io::Error::other)?;
            decoder.take(LARGE_SLOT_SIZE).read_to_end(&mut plain)?;
        }
    }
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subset_has_all_that_its_modules_need() {
        let dependencies = "kernel/drivers/net/a-b.ko: kernel/lib/c.ko\nkernel/lib/c.ko:\nkernel/drivers/phy/d.ko:\n\
                            kernel/drivers/net/big/e.ko:\nkernel/drivers/network/f.ko:\n";
        let index = [
            (DEPENDENCIES, dependencies),
            (ALIASES, "# Aliases\nalias pci:v1* a_b\nalias pci:v2* e\n"),
            (SOFT_DEPENDENCIES, "softdep a_b pre: d\nsoftdep e pre: f\n"),
        ];
        let all = Modules(index.into_iter().map(|(name, text)| (name.into(), text.into())).collect());

        let subset = all.subset("drivers/net !drivers/net/big", &|_| Ok(Vec::new())).expect("a subset");
        let names: Vec<_> = subset.dependencies().into_keys().map(name).collect();
        assert_eq!(names, ["a_b", "d", "c"]);
        assert_eq!(
            [ALIASES, SOFT_DEPENDENCIES].map(|file| subset.text(file)),
            ["alias pci:v1* a_b\n", "softdep a_b pre: d\n"]
        );
    }
}
