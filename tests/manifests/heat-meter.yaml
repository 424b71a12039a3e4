# Keeps the hostname of the appliance that it replaces.
apiVersion: v1
kind: Pod
metadata: {name: heat-meter}
spec:
  containers:
  - {name: calculator, image: busybox, command: [sleep, 24h]}
  hostnameOverride: hm204.boiler-house.plant.example
