//! Checks a description's modules and device trees against the drivers of its kernel.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use husk_card::internal::{DeviceTree, Drivers, Kit, Loader, Modules, SystemOptions, parts};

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

/// Returns a warning for each device in the selected trees that the kernel of a UEFI kit cannot operate.
pub(super) fn warnings(kit: &Kit, options: &SystemOptions) -> Result<BTreeSet<String>> {
    let mut warnings = BTreeSet::new();
    if kit.info.loader != Loader::Uefi || options.kernel.is_some() || options.device_trees.is_empty() {
        return Ok(warnings);
    }

    let built_in = Drivers::built_in(kit.file(parts::KERNEL)?);
    let modules = Modules(kit.tree(parts::MODULES));
    let early = built_in.with_modules(modules.early()?.aliases());
    let all = built_in.with_modules(modules.aliases());

    for (name, content) in &options.device_trees {
        // The build of the system rejects a tree that is not valid.
        let devices = DeviceTree::parse(content).unwrap_or_default().check(&early, &all);
        warnings.extend(devices.into_iter().filter(|device| !device.missing.is_empty()).map(|device| {
            format!(
                "warning: {name}: {} will not work, because the kit has no driver for {}; name the vendor's kernel in \
                 kernel.image",
                device.role,
                Vec::from_iter(device.missing).join(" and ")
            )
        }));
    }
    Ok(warnings)
}
