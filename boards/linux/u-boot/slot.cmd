# Boots the kernel of a slot. This script is part of the slot, so an update replaces it. select.cmd sets husk_slot,
# husk_partition and husk_trial. The build sets husk_options, husk_boot and husk_watchdog.
# `husk card build` writes the owner's kernel options to options.txt.
setenv husk_extra
if test -e ${devtype} ${husk_partition} options.txt; then
	load ${devtype} ${husk_partition} ${kernel_addr_r} options.txt && env import -t ${kernel_addr_r} ${filesize} husk_extra
fi
setenv bootargs "${husk_options} oops=panic softlockup_panic=1 ${husk_extra} husk.slot=${husk_slot}"

# QEMU generates the device tree and passes it to U-Boot. On hardware, fdtfile names the one of the board's revision.
setenv husk_fdt ${fdtcontroladdr}
if test -n "${fdtfile}"; then
	if load ${devtype} ${husk_partition} ${fdt_addr_r} ${fdtfile}; then setenv husk_fdt ${fdt_addr_r}; fi
fi

if load ${devtype} ${husk_partition} ${kernel_addr_r} kernel; then
	if load ${devtype} ${husk_partition} ${ramdisk_addr_r} initramfs.img; then
		# The watchdog ends a trial whose kernel hangs before process 1 starts.
		if test -n "${husk_trial}" && test -n "${husk_watchdog}"; then
			wdt dev ${husk_watchdog} && wdt start 120000
		fi
		${husk_boot} ${kernel_addr_r} ${ramdisk_addr_r}:${filesize} ${husk_fdt}
	fi
fi
