//! Checks a description's modules and device trees against the drivers of its kernel.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use husk_card::{DeviceTree, Drivers, Kit, Loader, Modules, SystemOptions, parts};

/// Adds the kernel option with which init loads the modules of `kernel.load`.
pub(super) fn load_by_name(names: &[String], kit: &Kit, options: &mut SystemOptions) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }

    let own = Modules(kit.tree(parts::MODULES));
    let modules = options.kernel.as_ref().map_or(&own, |vendor| &vendor.modules);
    for name in names {
        ensure!(
            modules.contains(name),
            "kernel.load: the system has no optional module `{name}`; use a name from its modules.dep, such as it87_wdt, \
             and put parameters in kernel.options"
        );
    }

    options.kernel_options += &format!(" modules_load={}", names.join(","));
    Ok(())
}

/// Returns a warning for each device in the selected trees of a UEFI card that lacks a driver or its firmware.
pub(super) fn warnings(kit: &Kit, options: &SystemOptions) -> Result<BTreeSet<String>> {
    let mut warnings = BTreeSet::new();
    if kit.info.loader != Loader::Uefi || options.device_trees.is_empty() {
        return Ok(warnings);
    }

    let built_in = Drivers::built_in(kit.file(parts::KERNEL)?);
    let modules = Modules(kit.tree(parts::MODULES));
    let early = built_in.with_modules(modules.early()?.aliases());
    let all = built_in.with_modules(modules.aliases());

    for (name, content) in &options.device_trees {
        // The build of the system rejects a tree that is not valid.
        let devices = DeviceTree::parse(content).unwrap_or_default().check(&early, &all);
        for mut device in devices {
            // The drivers in a vendor's kernel are unknown, because it may be compressed.
            device.missing.retain(|_| options.kernel.is_none());
            device.firmware.retain(|file| {
                let path = format!("lib/firmware/{file}");
                !options.root_files.keys().any(|added| added.starts_with(&path))
            });

            for (kind, lacking, remedy) in [
                ("driver for", device.missing, "name the vendor's kernel in kernel.image"),
                ("firmware", device.firmware, "add the vendor's files to lib/firmware with rootFiles"),
            ] {
                let cause = format!("the kit has no {kind} {}", Vec::from_iter(lacking.clone()).join(" and "));
                let warning = format!("warning: {name}: {} will not work, because {cause}; {remedy}", device.role);
                warnings.extend((!lacking.is_empty()).then_some(warning));
            }
        }
    }
    Ok(warnings)
}
