# Selects a slot and runs its script. This script is on partition 1, which no update changes.
#
# Each record of the boot state is a sector that starts with "hskA" (416b7368) or "hskB" (426b7368). Any other
# content, such as that of an interrupted write, is ignored. The crate husk-slots writes the records. All numbers are
# hexadecimal.
setenv husk_buffer ${kernel_addr_r}
setenv husk_read 'setenv husk_record; if ${devtype} read ${husk_buffer} ${husk_sector} 1; then if itest.l *${husk_buffer} == 416b7368; then setenv husk_record a; fi; if itest.l *${husk_buffer} == 426b7368; then setenv husk_record b; fi; fi'
${devtype} dev ${devnum}

# The committed slot. Sector 200 takes precedence over its copy in sector 400.
setenv husk_slot a
for husk_copy in 400 200; do
	setenv husk_sector ${husk_copy}
	run husk_read
	if test -n "${husk_record}"; then setenv husk_slot ${husk_record}; fi
done

# The slot to try once. It boots only if the request has been erased, so that any reset ends the trial.
setenv husk_trial
setenv husk_sector 600
run husk_read
if test -n "${husk_record}"; then
	mw.b ${husk_buffer} 0 200
	${devtype} write ${husk_buffer} 600 1
	mw.b ${husk_buffer} ff 200
	${devtype} read ${husk_buffer} 600 1
	if itest.l *${husk_buffer} == 0; then
		setenv husk_slot ${husk_record}
		setenv husk_trial 1
	else
		echo "husk: cannot write the boot state; skipping the trial"
	fi
fi

# A slot's script returns if its files are damaged. Nothing records that, so the next boot tries the same slot first.
# The last attempt ignores the checksums, because only their list may be damaged.
setenv husk_selected ${husk_slot}
for husk_turn in first fallback last; do
	setenv husk_attempt ${husk_turn}
	setenv husk_slot ${husk_selected}
	if test ${husk_attempt} = fallback; then
		if test ${husk_selected} = a; then setenv husk_slot b; else setenv husk_slot a; fi
	fi

	setenv husk_partition ${devnum}:2
	if test "${husk_slot}" = b; then setenv husk_partition ${devnum}:3; fi
	echo "husk: booting slot ${husk_slot}"
	if load ${devtype} ${husk_partition} ${pxefile_addr_r} slot.scr; then source ${pxefile_addr_r}; fi
	echo "husk: slot ${husk_slot} did not boot"
done

echo "husk: resetting"
sleep 5
reset
