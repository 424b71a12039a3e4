# Needs a RuntimeClass with the name `third-party`.
apiVersion: v1
kind: Pod
metadata: {name: vendor-driver}
spec:
  containers: [{name: inverter, image: pause}]
  runtimeClassName: third-party
