# The gateway of edge-gateway.yaml, with a sidecar that publishes the readings to an MQTT broker. It needs the same peripherals.
#
# `ship` keeps each reading in an outbox on disk until the broker acknowledges it, and sends the backlog in order after an
# outage or a restart. Set MQTT_URL to your broker, or create the ExternalName Service `broker`. See
# docs/guide/guests.md#example-guests for TLS and the other settings.
#
#   husk apply -f examples/pods/edge-gateway-mqtt.yaml
#   mosquitto_sub -h BROKER -t husk/edge-gateway-mqtt/readings
#   husk exec edge-gateway-mqtt -c ship -- edge-gateway tail      # the unacknowledged readings
apiVersion: v1
kind: Pod
metadata:
  name: edge-gateway-mqtt
  labels: {app: edge-gateway-mqtt}
spec:
  terminationGracePeriodSeconds: 10
  volumes:
  - name: calibration
    emptyDir: {}
  - name: spool
    # Passes each reading from `gateway` to `ship`, which moves it to the outbox within 250 ms.
    emptyDir: {medium: Memory, sizeLimit: 8Mi}
  - name: data
    # Holds the outbox. Removed with the pod; use a hostPath for readings that must outlive it.
    emptyDir: {sizeLimit: 8Mi}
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
    env:
    - {name: MQTT_URL, value: "mqtt://broker.default.svc.cluster.local:1883"}
    # About 17 hours of readings at one per second.
    - {name: OUTBOX_BYTES, value: "4194304"}
    # For a login, set MQTT_USERNAME and MQTT_PASSWORD, for example from a Secret.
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
