# One thermometer on each of two microcontrollers. The readings go through the gateway's mqtt-bridge to your broker.
# See docs/guide/microcontrollers.md#behind-a-gateway.
apiVersion: apps/v1
kind: Deployment
metadata: {name: thermometer}
spec:
  replicas: 2
  # A bus has one owner, so the old pod must end before the new one starts.
  strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  selector: {matchLabels: {app: thermometer}}
  template:
    metadata:
      labels: {app: thermometer}
    spec:
      runtimeClassName: husk-mcu
      containers:
      - name: thermometer
        image: thermometer:1
        args: ["meters/$(NODE)/celsius"]
        env:
        - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        resources:
          limits: {memory: 8Ki, i2c.husk.dev/bus0: 1}
        readinessProbe:
          exec: {command: [husk, ready]}
          periodSeconds: 1
