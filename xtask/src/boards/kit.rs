//! A board's kit: the compiled parts from which `husk card build` makes cards and updates.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use husk_card::{Archive, Files, Kit, KitInfo, Loader, parts, read_file, read_tree};
use husk_slots::NEW_DATA;
use husk_update::Release;

use super::kernel::Unpacked;
use super::{BUILD_TIME, Board, disk, loader};

/// Size of a block of the data partition.
const BLOCK_SIZE: usize = 4096;

/// The parts of an image that have been gathered.
pub(super) struct Parts<'a> {
    pub(super) release: &'a Release,
    pub(super) date: u64,
    pub(super) kernel: &'a Unpacked,
    /// The directory with the files of the loader's partition.
    pub(super) selector: &'a Path,
    /// The directory with the files of a slot, except for the initramfs.
    pub(super) boot: &'a Path,
    /// The parts of the initramfs: the fixed files, the listed modules, and husk with its settings.
    pub(super) base: &'a [u8],
    pub(super) modules: &'a Archive,
    pub(super) own: &'a Archive,
}

/// Returns the directory with a board's kit.
pub(super) fn directory(board: &Board) -> PathBuf {
    board.output().join("kit")
}

/// Writes the kit as a directory.
pub(super) fn write(board: &Board, gathered: &Parts<'_>) -> Result<()> {
    let mut files = Files::from([(parts::BASE.into(), gathered.base.to_vec())]);
    let mut add =
        |prefix: &str, more: Files| files.extend(more.into_iter().map(|(path, it)| (format!("{prefix}{path}"), it)));
    add(parts::LOADER, read_tree(gathered.selector)?);
    add(parts::ROOT, gathered.own.files().map(|(path, content)| (path.into(), content.into())).collect());
    add(parts::DATA, empty_data_partition(board)?);

    let is_separate = |path: &String| path == parts::KERNEL || path.starts_with(parts::MODULES);
    let (separate, slot) = read_tree(gathered.boot)?.into_iter().partition(|(path, _)| is_separate(path));
    add("", separate);
    add(parts::SLOT, slot);

    let (kind, options) = match (board.uefi(), loader::request(board)) {
        (Some(uefi), _) => {
            let mut stub = read_file(&loader::boot_guard_file(board, "kernel-stub", uefi)?)?;
            uefi.patch.iter().try_for_each(|change| patch(&mut stub, change))?;
            files.insert(parts::STUB.into(), stub);
            for prefix in &uefi.trees {
                files.extend(trees(gathered.kernel, prefix)?);
            }
            (Loader::Uefi, uefi.options.clone())
        }
        (None, firmware) => {
            files.insert(parts::BOOT_MODULES.into(), gathered.modules.write(BUILD_TIME)?);
            (if firmware.is_some() { Loader::RaspberryPi } else { Loader::UBoot }, String::new())
        }
    };
    let info = KitInfo::new(gathered.release.clone(), board.code.clone(), kind, options, gathered.date);
    files.insert("kit.json".into(), serde_json::to_vec_pretty(&info)?);

    let _ = fs::remove_dir_all(directory(board));
    write_files(&directory(board), &files)
}

/// Replaces the only occurrence of some instructions.
fn patch(program: &mut [u8], change: &[Vec<u32>; 2]) -> Result<()> {
    let [old, new] = change.each_ref().map(|words| Vec::from_iter(words.iter().flat_map(|word| word.to_le_bytes())));
    let places: Vec<_> =
        program.windows(old.len()).zip(0..).filter(|(found, _)| *found == old).map(|(_, at)| at).collect();

    let remedy = "remove it if the package has the fix, or else adapt it";
    ensure!(places.len() == 1 && old.len() == new.len(), "card.uefi.patch does not fit this stub; {remedy}");
    program[places[0]..][..new.len()].copy_from_slice(&new);
    Ok(())
}

/// Writes files below a directory.
pub(super) fn write_files(dir: &Path, files: &Files) -> Result<()> {
    for (path, content) in files {
        let path = dir.join(path);
        let written = fs::create_dir_all(path.with_file_name("")).and_then(|()| fs::write(&path, content));
        written.with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// Packs the kit that has been built into a file in `out`, and returns its path.
pub(super) fn pack(board: &Board, out: &Path) -> Result<PathBuf> {
    let kit = Kit::open(&directory(board))?;
    let wifi = if board.with_wifi { "-wifi" } else { "" };
    let p3 = if board.with_p3 { "-wasi-p3" } else { "" };
    let path = out.join(format!("husk-kit-{}-{}{wifi}{p3}.tar.gz", kit.info.release.version, board.name));
    kit.write(&path)?;
    Ok(path)
}

/// Returns the kernel's device trees whose paths start with `prefix`.
pub(super) fn trees(kernel: &Unpacked, prefix: &str) -> Result<Files> {
    let (vendor, family) = prefix.split_once('/').context("card.uefi.trees: expected VENDOR/PREFIX")?;
    let all = read_tree(&kernel.device_tree(vendor))?.into_iter();
    let wanted = all.filter(|(name, _)| name.starts_with(family) && name.ends_with(".dtb"));
    Ok(wanted.map(|(name, tree)| (format!("{}{vendor}/{name}", parts::TREES), tree)).collect())
}

/// Returns the runs of blocks in a new data partition that are not zero, by their offsets.
fn empty_data_partition(board: &Board) -> Result<Files> {
    let path = board.output().join("empty.ext4");
    let size = NEW_DATA.end - NEW_DATA.start;
    File::create(&path)?.set_len(size)?;
    disk::make_with(&path, 0..size, None, if board.uefi().is_some() { &["-O", "encrypt"] } else { &[] })?;

    let mut file = File::open(&path)?;
    let mut runs: Vec<(u64, Vec<u8>)> = Vec::new();
    let mut block = [0; BLOCK_SIZE];
    for offset in (0..size).step_by(BLOCK_SIZE) {
        file.read_exact(&mut block)?;
        match runs.last_mut() {
            _ if block == [0; BLOCK_SIZE] => {}
            Some((start, run)) if *start + run.len() as u64 == offset => run.extend(block),
            _ => runs.push((offset, block.into())),
        }
    }

    fs::remove_file(path)?;
    Ok(runs.into_iter().map(|(offset, run)| (format!("{offset:x}"), run)).collect())
}
