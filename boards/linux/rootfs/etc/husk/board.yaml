# What the board is. A file board.yaml on its data partition wins over this one.
hostname: husk
data: {device: LABEL=husk-data, fileSystem: ext4}
network: {address: dhcp}
# A Raspberry Pi's can't wait for longer.
watchdog: {timeoutSeconds: 15}
