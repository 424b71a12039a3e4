# Runs only on a node that is wired to an RS-485 bus.
apiVersion: v1
kind: Pod
metadata: {name: modbus-reader}
spec:
  nodeSelector: {plant.example/fieldbus: rs485}
  containers: [{name: reader, image: pause}]
