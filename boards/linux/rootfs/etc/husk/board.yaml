# Board settings. A board.yaml on the data partition takes precedence.
hostname: husk
data: {device: LABEL=husk-data, fileSystem: ext4}
network: {address: dhcp}
