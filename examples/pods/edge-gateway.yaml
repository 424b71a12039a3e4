# A gateway: a temperature sensor on I2C, and a relay that is on when it is hot.
#
#   1. `calibrate` talks to the sensor until it knows how much that is off. Nothing else starts before.
#   2. `ship`, a sidecar, puts readings into files, four of 64 KiB at most. It starts before the gateway and ends after it.
#   3. `gateway` reads the sensor each second, drives the relay, and answers /healthz and /metrics.
#
# The node names the bus and the pin, in the configuration of the agent:
#
#   husk:
#     devices:
#       i2c.husk.dev/bus0: {path: /dev/i2c-1}
#       gpio.husk.dev/relay-1: {chip: gpiochip0, line: 3, direction: output}
#
# The bus is `calibrate`'s and then the gateway's, which is never at the same time; who claims nothing sees nothing of it. The relay is off
# whenever the gateway isn't there to say otherwise: it has crashed, it was killed, the power was cut.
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
    # Readings that nobody has shipped yet: a file for each, which flash would wear out by.
    emptyDir: {medium: Memory, sizeLimit: 8Mi}
  - name: data
    # As long as the pod is; use a hostPath for what is to outlive it.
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
      # Whether it answers, whatever. A sensor that is gone doesn't come back by another start: the pod isn't ready then, and goes on looking.
      httpGet: {path: /metrics, port: http}
      periodSeconds: 5
