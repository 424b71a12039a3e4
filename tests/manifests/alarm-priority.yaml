# The class of smoke-alarm.yaml.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
description: Alarms displace metering when the node is full.
metadata: {name: alarm}
globalDefault: false
value: 7500
