# Publishes each frame of the CAN bus to can/NODE/ID. See docs/guide/peripherals.md.
apiVersion: apps/v1
kind: Deployment
metadata: {name: can-logger}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: can-logger}}
  template:
    metadata:
      labels: {app: can-logger}
      annotations: {husk.dev/trial: 60s}
    spec:
      containers:
      - name: logger
        image: can-logger
        env:
        - {name: CAN_BUS, value: bus}
        - {name: MQTT_URL, value: "mqtt://mqtt-bridge:1883"}
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: MQTT_TOPIC, value: can/$(NODE_NAME)}
        resources:
          requests: {memory: 4Mi}
          limits: {can.husk.dev/bus: 1, memory: 16Mi}
---
# Plays a sensor on the bus, through the second controller.
apiVersion: apps/v1
kind: Deployment
metadata: {name: can-sensor}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: can-sensor}}
  template:
    metadata:
      labels: {app: can-sensor}
      annotations: {husk.dev/trial: 60s}
    spec:
      containers:
      - name: sensor
        image: device-tool
        args: [can-count, sensor, "181#0000", 1s]
        resources:
          requests: {memory: 2Mi}
          limits: {can.husk.dev/sensor: 1, memory: 8Mi}
