# A gateway that reads an I2C temperature sensor and switches a relay on when the temperature is high.
#
#   1. The init container `calibrate` measures the sensor's offset.
#   2. The sidecar `ship` writes readings to at most four files of 64 KiB. It starts before the app and stops after it.
#   3. The app `gateway` reads the sensor every second, drives the relay, and serves /healthz and /metrics.
#
# Declare the bus and the pin in the agent's configuration:
#
#   husk:
#     devices:
#       i2c.husk.dev/bus0: {path: /dev/i2c-1}
#       gpio.husk.dev/relay-1: {chip: gpiochip0, line: 3, direction: output}
#
# `calibrate` and `gateway` hold the bus in turn; `ship` does not claim it and cannot access it. The relay returns to its safe
# state (off) when `gateway` ends. See docs/guide/peripherals.md for its state after an agent crash or a power failure.
#
#   husk agent --config config.yaml &
#   husk apply -f examples/pods/edge-gateway.yaml
#   husk exec edge-gateway -c ship -- edge-gateway tail
apiVersion: v1
kind: Pod
metadata:
  name: edge-gateway
  labels: {app: edge-gateway}
spec:
  terminationGracePeriodSeconds: 10
  volumes:
  - name: calibration
    emptyDir: {}
  - name: spool
    # Unshipped readings, one file each. Kept in memory to avoid flash wear.
    emptyDir: {medium: Memory, sizeLimit: 8Mi}
  - name: data
    # Removed with the pod. Use a hostPath for data that must outlive it.
    emptyDir: {sizeLimit: 1Mi}
  initContainers:
  - name: calibrate
    image: edge-gateway
    args: ["calibrate"]
    env:
    - {name: PERIOD, value: 200ms}
    resources:
      limits: {i2c.husk.dev/bus0: 1, memory: 8Mi}
    volumeMounts: [{name: calibration, mountPath: /calibration}]
  - name: ship
    image: edge-gateway
    restartPolicy: Always
    args: ["ship"]
    resources:
      limits: {memory: 8Mi}
    volumeMounts:
    - {name: spool, mountPath: /spool}
    - {name: data, mountPath: /data}
  containers:
  - name: gateway
    image: edge-gateway
    args: ["run"]
    env:
    - {name: ON_ABOVE, value: "26"}
    - {name: OFF_BELOW, value: "24"}
    ports:
    - {name: http, containerPort: 8080}
    resources:
      limits: {i2c.husk.dev/bus0: 1, gpio.husk.dev/relay-1: 1, memory: 8Mi}
    volumeMounts:
    - {name: calibration, mountPath: /calibration, readOnly: true}
    - {name: spool, mountPath: /spool}
    readinessProbe:
      httpGet: {path: /healthz, port: http}
      periodSeconds: 2
    livenessProbe:
      # Checks only that the server responds. A restart cannot fix a missing sensor, so that affects only readiness.
      httpGet: {path: /metrics, port: http}
      periodSeconds: 5
