# Boots the kernel of a slot. This script is part of the slot, so an update replaces it. select.cmd sets husk_slot,
# husk_partition, husk_trial and, since release 4, husk_attempt. The build sets husk_options, husk_boot and husk_watchdog.
# `husk card build` writes the owner's kernel options to options.txt.
setenv husk_extra
if test -e ${devtype} ${husk_partition} options.txt; then
	load ${devtype} ${husk_partition} ${kernel_addr_r} options.txt && env import -t ${kernel_addr_r} ${filesize} husk_extra
fi
setenv bootargs "${husk_options} oops=panic softlockup_panic=1 ${husk_extra} husk.slot=${husk_slot}"
if test "${husk_attempt}" = fallback; then setenv bootargs "${bootargs} husk.fallback"; fi

# Each line of checksum.txt sets a variable with the name of a file. Nothing is checked if no other slot would be tried.
setenv husk_checks
if test "${husk_attempt}" = first || test "${husk_attempt}" = fallback; then
	if load ${devtype} ${husk_partition} ${kernel_addr_r} checksum.txt; then
		env import -t ${kernel_addr_r} ${filesize} kernel initramfs.img ${fdtfile} && setenv husk_checks 1
	fi
fi

# husk_check sets husk_damaged unless the file that was just loaded to husk_address has the checksum husk_crc. The result
# of `crc32` replaces the header of this script. Its byte order depends on the build of U-Boot.
setenv husk_damaged
setenv husk_swap 'setenv husk_swapped 0; for husk_unit in 1 100 10000 1000000; do setexpr husk_byte ${husk_crc} / ${husk_unit}; setexpr husk_byte ${husk_byte} % 100; setexpr husk_swapped ${husk_swapped} * 100; setexpr husk_swapped ${husk_swapped} + ${husk_byte}; done'
setenv husk_compare 'setexpr.l husk_found *${pxefile_addr_r}; if itest ${husk_found} != ${husk_crc} && itest ${husk_found} != ${husk_swapped}; then echo "husk: slot ${husk_slot} is damaged"; setenv husk_damaged 1; fi'
setenv husk_check 'if test -n "${husk_checks}" && test -n "${husk_crc}" && setexpr husk_found 0 && crc32 ${husk_address} ${filesize} ${pxefile_addr_r}; then run husk_swap; run husk_compare; fi'

# QEMU generates the device tree and passes it to U-Boot. On hardware, fdtfile names the one of the board's revision.
setenv husk_fdt ${fdtcontroladdr}
if test -n "${fdtfile}"; then
	setenv husk_lookup 'setenv husk_crc $'"{${fdtfile}}"
	run husk_lookup
	if load ${devtype} ${husk_partition} ${fdt_addr_r} ${fdtfile}; then
		setenv husk_fdt ${fdt_addr_r}
		setenv husk_address ${fdt_addr_r}
		run husk_check
	elif test -n "${husk_checks}" && test -n "${husk_crc}"; then
		setenv husk_damaged 1
	fi
fi

load ${devtype} ${husk_partition} ${kernel_addr_r} kernel || setenv husk_damaged 1
setenv husk_address ${kernel_addr_r}
setenv husk_crc ${kernel}
run husk_check

load ${devtype} ${husk_partition} ${ramdisk_addr_r} initramfs.img || setenv husk_damaged 1
setenv husk_address ${ramdisk_addr_r}
setenv husk_crc ${initramfs.img}
run husk_check

if test -z "${husk_damaged}"; then
	# The watchdog ends a trial whose kernel hangs before process 1 starts.
	if test -n "${husk_trial}" && test -n "${husk_watchdog}"; then
		wdt dev ${husk_watchdog} && wdt start 120000
	fi
	${husk_boot} ${kernel_addr_r} ${ramdisk_addr_r}:${filesize} ${husk_fdt}
fi
