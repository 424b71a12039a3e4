# Infrequent restarts spare the battery. The file has no apiVersion.
crashLoopBackOff: {maxContainerRestartPeriod: 4m}
kind: KubeletConfiguration
