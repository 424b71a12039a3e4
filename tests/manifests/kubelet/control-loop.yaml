# A controller must return quickly, so the limit is below the default initial back-off.
crashLoopBackOff: {maxContainerRestartPeriod: 3s}
kind: KubeletConfiguration
