# An unprivileged pod in the group of the serial ports. Its hostname is its name.
apiVersion: v1
kind: Pod
metadata: {name: door-sensor}
spec:
  containers:
  - {name: contact, image: busybox, command: [sleep, 24h]}
  securityContext: {fsGroup: 20, runAsGroup: 740, runAsUser: 741}
