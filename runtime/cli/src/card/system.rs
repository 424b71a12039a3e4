//! Reads the files with which a description changes the system of a kit.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use husk_card::{Files, Kit, Loader, Modules, Overlays, SystemOptions, VendorKernel, parts, read_file, read_tree};
use husk_update::RECOVERY_PUBLIC_KEY;

use super::description::{Description, Kernel};
use super::secure_boot;

/// Returns the changes. `settings` are files for the initramfs.
pub(super) fn options(description: &Description, kit: &Kit, settings: Files) -> Result<SystemOptions> {
    let version = description.version.as_deref().map(str::parse).transpose();
    ensure!(!description.kernel.options.contains(char::is_control), "kernel.options: write them on one line");

    let mut root_files = added_files(&description.root_files).context("rootFiles")?;
    root_files.extend(settings);

    let signer = description.secure_boot.as_ref().map(secure_boot::signer).transpose()?;
    if let Some(signer) = &signer {
        root_files.insert(RECOVERY_PUBLIC_KEY[1..].into(), secure_boot::recovery_secret(signer)?.public().into());
    }

    Ok(SystemOptions {
        version: version.ok().context("version: write it like 1.4.0")?,
        kernel: kernel(&description.kernel)?,
        kernel_options: description.kernel.options.clone(),
        device_trees: description
            .device_trees
            .iter()
            .map(|name| device_tree(name, &description.dir, kit))
            .collect::<Result<_>>()?,
        overlays: Overlays::read(&description.overlays, &description.dir)?,
        slot_files: added_files(&description.slot_files).context("slotFiles")?,
        root_files,
        signer,
    })
}

fn kernel(kernel: &Kernel) -> Result<Option<VendorKernel>> {
    Ok(match (&kernel.image, &kernel.modules) {
        (None, None) => None,
        (None, Some(_)) => bail!("kernel.modules: they fit only their own kernel; name it in kernel.image"),
        (Some(image), modules) => {
            let modules = modules.as_deref().map(Modules::read_from_vendor).transpose()?.unwrap_or_default();
            Some(VendorKernel { image: read_file(image)?, modules })
        }
    })
}

/// Returns a tree of the kit or a file, with the name under which the loader looks for it.
fn device_tree(name: &str, dir: &Path, kit: &Kit) -> Result<(String, Vec<u8>)> {
    let prefix = if kit.info.loader == Loader::Uefi { parts::TREES } else { parts::SLOT };
    let own = kit.files.iter().filter_map(|(path, tree)| Some((path.strip_prefix(prefix)?, tree)));
    let own: Vec<_> = own.filter(|(path, _)| path.ends_with(".dtb")).collect();

    let file_name = Path::new(name).file_name().unwrap_or_default();
    let namesake = own.iter().find(|(path, _)| Path::new(path).file_name() == Some(file_name));
    let content = match namesake {
        _ if dir.join(name).exists() => read_file(&dir.join(name))?,
        Some((path, tree)) if Path::new(path).ends_with(name) => (*tree).clone(),
        _ => {
            let names: Vec<_> = own.iter().map(|(path, _)| *path).collect();
            bail!("deviceTrees: `{name}` is neither a file nor one of the kit's trees [{}]", names.join(", "))
        }
    };
    Ok((namesake.map_or_else(|| file_name.to_string_lossy().into_owned(), |(path, _)| (*path).to_owned()), content))
}

/// Reads files and directories, by the paths that they get.
fn added_files(sources: &BTreeMap<String, PathBuf>) -> Result<Files> {
    let mut files = Files::new();
    for (target, source) in sources {
        let path = target.trim_matches('/');
        let is_plain = Path::new(path).components().all(|part| matches!(part, Component::Normal(_)));
        ensure!(is_plain && !path.is_empty(), "`{target}` is not a valid path; write it like lib/firmware");

        if source.is_dir() {
            files.extend(read_tree(source)?.into_iter().map(|(name, content)| (format!("{path}/{name}"), content)));
        } else {
            files.insert(path.to_owned(), read_file(source)?);
        }
    }
    Ok(files)
}
