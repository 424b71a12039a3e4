//! Assembles the image of a slot: the kernel, the initramfs, the modules and the device trees.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use husk_slots::layout::SLOT_SIZE;
use husk_slots::{BUILD_ID, KERNEL_FILE, LABEL_FILE, LARGE_SLOT_SIZE, checksums, fat_image, label};
use husk_update::{RELEASE_FILE, Release, Version};
use sha2::{Digest as _, Sha256};

use crate::authenticode::Signer;
use crate::cpio::Archive;
use crate::error::Error;
use crate::files::{Files, for_fat};
use crate::kit::{Kit, Loader, parts};
use crate::modules::Modules;
use crate::overlay::{KernelOrigin, Overlays};
use crate::pe::Program;

/// The file of a verified system that lists the digest of each file in its slot.
pub(crate) const DIGESTS: &str = "etc/husk/verified";
/// The initramfs in a slot without UEFI.
pub(crate) const INITRAMFS_FILE: &str = "initramfs.img";
/// The suffix of a verified system's board name, which keeps such a board from taking an update that it cannot boot.
const VERIFIED_SUFFIX: &str = "-verified";

/// A kernel that replaces the kit's.
pub struct VendorKernel {
    /// The kernel.
    pub image: Vec<u8>,
    /// Its modules.
    pub modules: Modules,
}

/// The owner's changes to the system in a kit.
#[derive(Default)]
pub struct SystemOptions {
    /// The version of the system. The default is that of the kit.
    pub version: Option<Version>,
    /// Another kernel.
    pub kernel: Option<VendorKernel>,
    /// Text that is appended to the kernel command line.
    pub kernel_options: String,
    /// Device trees by their names. Without UEFI, they replace all of the kit's.
    pub device_trees: Files,
    /// The overlays that are applied to every device tree.
    pub overlays: Overlays,
    /// Files that are added to the slot, or replace those of the kit.
    pub slot_files: Files,
    /// The same for the initramfs.
    pub root_files: Files,
    /// The key for Secure Boot. With it, the system verifies its slot and encrypts its data.
    pub signer: Option<Signer>,
}

/// A system that can be written to a card or turned into an update.
pub struct System {
    /// Its description.
    pub release: Release,
    /// The content of a slot.
    pub image: Vec<u8>,
    /// The devices of the overlays that will not work.
    pub warnings: BTreeSet<String>,
    /// The files of the loader's partition.
    pub(crate) loader: Files,
    /// Size of the file system in `image`, in bytes.
    pub(crate) slot_size: u64,
}

impl System {
    /// Assembles a system. The same inputs always give the same bytes.
    pub fn build(kit: &Kit, options: &SystemOptions) -> Result<Self, Error> {
        let is_uefi = kit.info.loader == Loader::Uefi;
        if options.signer.is_some() && !is_uefi {
            return Err(Error::Invalid("secureBoot: this board does not boot through UEFI; remove the setting".into()));
        }
        let mut release = kit.info.release.clone();
        release.version = options.version.clone().unwrap_or(release.version);
        release.board += options.signer.as_ref().map_or("", |_| VERIFIED_SUFFIX);

        let own_modules = Modules(kit.tree(parts::MODULES));
        let (kernel, modules) = match &options.kernel {
            Some(vendor) => (vendor.image.as_slice(), &vendor.modules),
            None => (kit.file(parts::KERNEL)?, &own_modules),
        };
        let mut slot = kit.tree(parts::SLOT);
        slot.extend(modules.0.iter().map(|(path, content)| (format!("modules/{path}"), content.clone())));
        if is_uefi {
            // A board formats a disk with these blocks when it installs itself.
            slot.extend(kit.tree(parts::DATA).into_iter().map(|(name, blocks)| (format!("empty-data/{name}"), blocks)));
        }
        let (trees, warnings) = device_trees(&mut slot, kit.info.loader, options)?;
        slot.extend(options.slot_files.clone());

        let mut root = kit.tree(parts::ROOT);
        root.insert(RELEASE_FILE[1..].into(), release.to_json().into_bytes());
        root.extend(options.root_files.clone());
        if options.signer.is_some() {
            root.insert(DIGESTS.into(), digests(&slot).into_bytes());
        }
        let id = build_id(&[&root, &slot, &trees], &[kernel, options.kernel_options.as_bytes()]);
        root.insert(format!("etc/husk/{BUILD_ID}"), id.clone());
        slot.insert(BUILD_ID.into(), id);
        let initramfs = initramfs(kit, options, modules, root)?;

        // The programs change most often. As the last files, they do not move the others.
        let last = if is_uefi {
            slot.insert(LABEL_FILE.into(), label(None));
            (KERNEL_FILE, unified_kernel(kit, options, kernel, &trees, &initramfs)?)
        } else {
            slot.extend(trees);
            add_kernel(&mut slot, kit.info.loader, kernel, &options.kernel_options)?;
            (INITRAMFS_FILE, initramfs)
        };
        let mut files = for_fat(&slot);
        files.push((last.0, &last.1));
        let list = checksums::list(&files);
        files.push((checksums::FILE, list.as_bytes()));

        // The smaller file system lets the update fit the slots of earlier cards.
        let small = (!is_uefi).then(|| fat_image(SLOT_SIZE, "HUSK-SLOT", &files).ok()).flatten();
        let slot_size = if small.is_some() { SLOT_SIZE } else { LARGE_SLOT_SIZE };
        let image = small.map_or_else(|| fat_image(LARGE_SLOT_SIZE, "HUSK-SLOT", &files), Ok);
        let image = image
            .map_err(|error| Error::from_fat("a slot", LARGE_SLOT_SIZE, "strip or remove some modules", &error))?;
        Ok(Self { release, image, warnings, slot_size, loader: loader_files(kit, options.signer.as_ref())? })
    }
}

/// Takes the kit's device trees from a slot, and returns the final ones with the warnings about them.
fn device_trees(slot: &mut Files, loader: Loader, options: &SystemOptions) -> Result<(Files, BTreeSet<String>), Error> {
    let own: Files = slot.extract_if(.., |path, _| path.ends_with(".dtb")).collect();
    let mut trees = if options.device_trees.is_empty() { own } else { options.device_trees.clone() };

    let kernel = if options.kernel.is_some() { KernelOrigin::Vendor } else { KernelOrigin::Kit };
    let warnings = options.overlays.apply(&mut trees, loader, kernel)?;
    Ok((trees, warnings))
}

/// Returns the output of `sha256sum` for files.
fn digests(files: &Files) -> String {
    files.iter().fold(String::new(), |mut list, (path, content)| {
        // Writing to a string cannot fail.
        let _ = writeln!(list, "{:x}  {path}", Sha256::digest(content));
        list
    })
}

fn build_id(sets: &[&Files], others: &[&[u8]]) -> Vec<u8> {
    let mut hash = Sha256::new();
    sets.iter().for_each(|files| hash.update(digests(files)));
    others.iter().for_each(|bytes| hash.update(Sha256::digest(bytes)));
    format!("{:x}\n", hash.finalize()).into_bytes()
}

fn initramfs(kit: &Kit, options: &SystemOptions, modules: &Modules, root: Files) -> Result<Vec<u8>, Error> {
    let mut archive = Archive::default();
    let listed = kit.files.get(parts::BOOT_MODULES).filter(|_| options.kernel.is_none());
    if listed.is_none() {
        for (path, content) in modules.for_initramfs()? {
            archive.file(&format!("lib/modules/{path}"), 0o644, content);
        }
    }

    if kit.info.release.compiler {
        archive.symlink("husk-compiler", "/boot/husk-compiler");
    }
    for (path, content) in root {
        archive.file(&path, if path == "init" { 0o755 } else { 0o644 }, content);
    }
    // This part is not compressed, so that a small change makes a small delta.
    let own = archive.write_uncompressed(kit.info.date).map_err(|error| Error::Invalid(error.to_string()))?;
    Ok([kit.file(parts::BASE)?, listed.map(Vec::as_slice).unwrap_or_default(), &own].concat())
}

/// Adds the kernel and its extra options in the form that a loader without UEFI reads.
fn add_kernel(slot: &mut Files, loader: Loader, kernel: &[u8], options: &str) -> Result<(), Error> {
    let mut kernel = kernel.to_vec();
    if loader == Loader::UBoot {
        slot.extend(
            (!options.is_empty()).then(|| ("options.txt".into(), format!("husk_extra={options}\n").into_bytes())),
        );
    } else {
        let line = slot.entry("cmdline.txt".into()).or_default();
        *line = format!("{} {options}\n", String::from_utf8_lossy(line).trim_end()).into_bytes();

        // The firmware decompresses a kernel, which leaves room in a slot of 64 MiB.
        if !kernel.starts_with(&[0x1f, 0x8b]) {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
            let compressed = encoder.write_all(&kernel).and_then(|()| encoder.finish());
            kernel = compressed.map_err(|error| Error::Invalid(format!("cannot compress the kernel: {error}")))?;
        }
    }
    slot.insert("kernel".into(), kernel);
    Ok(())
}

/// Returns one program with the kernel and all of its inputs, so that one signature covers them.
fn unified_kernel(
    kit: &Kit,
    options: &SystemOptions,
    kernel: &[u8],
    trees: &Files,
    initramfs: &[u8],
) -> Result<Vec<u8>, Error> {
    if !kernel.starts_with(b"MZ") {
        let remedy = "use an uncompressed `Image` or a `bzImage` that is built with CONFIG_EFI_STUB";
        return Err(Error::Invalid(format!("kernel.image: UEFI cannot start this kernel; {remedy}")));
    }
    let command_line = format!("{} {}\0", kit.info.options, options.kernel_options);
    let command_line: Vec<u8> = command_line.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let trees = trees.values().zip(1..).map(|(tree, number)| (format!(".dtb-{number}"), tree.as_slice()));
    let others = [(".cmdline", &command_line[..]), (".kernel", kernel), (".initrd", initramfs)];

    let mut program = program(parts::STUB, kit.file(parts::STUB)?)?;
    program.trim();
    if !trees
        .chain(others.map(|(name, content)| (name.into(), content)))
        .all(|(name, it)| program.add_section(&name, it))
    {
        return Err(Error::Invalid(
            "deviceTrees: the kernel's stub has no room for so many; name only those in use".into(),
        ));
    }
    match &options.signer {
        Some(signer) => signer.sign_program(program),
        None => Ok(program.into_bytes()),
    }
}

fn program(name: &str, bytes: &[u8]) -> Result<Program, Error> {
    Program::parse(bytes.to_vec()).ok_or_else(|| Error::Invalid(format!("the kit's {name} is damaged; get a new copy")))
}

fn loader_files(kit: &Kit, signer: Option<&Signer>) -> Result<Files, Error> {
    let mut files = kit.tree(parts::LOADER);
    // Init merges a config.yaml only on a card with this file, so that an update does not change its meaning.
    files.insert("FEATURES".into(), b"merge-config\n".to_vec());
    let Some(signer) = signer else { return Ok(files) };

    for (name, content) in files.iter_mut().filter(|(name, _)| name.ends_with(".EFI")) {
        *content = signer.sign_program(program(name, content)?)?;
    }
    // The firmware's setup menu enrols a certificate from a file.
    files.insert("db.cer".into(), signer.certificate.clone());
    Ok(files)
}
