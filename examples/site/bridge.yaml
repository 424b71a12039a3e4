# Stores the site's messages on a claim, and forwards them to the broker. See docs/guide/protocols.md#mqtt-bridge.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: mqtt-bridge}
spec:
  accessModes: [ReadWriteOncePod]
  resources: {requests: {storage: 20Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: mqtt-bridge}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: mqtt-bridge}}
  template:
    metadata:
      labels: {app: mqtt-bridge}
      # The node speaks TLS to the broker, with the certificates in the volume `tls`.
      annotations: {husk.dev/trial: 60s, husk.dev/tls: "[{host: broker.site.test, port: 8883, volume: tls}]"}
    spec:
      # The demo site has no name server.
      hostAliases: [{ip: 10.0.2.100, hostnames: [broker.site.test]}]
      volumes:
      - {name: data, persistentVolumeClaim: {claimName: mqtt-bridge}}
      # No container mounts this volume, so only the node can read the key.
      - {name: tls, secret: {secretName: broker-tls}}
      containers:
      - name: bridge
        image: mqtt-bridge
        env:
        - {name: MQTT_URL, value: "mqtts://broker.site.test:8883"}
        - {name: MQTT_CLIENT_ID, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        # No pod may write Modbus registers.
        - {name: LOCAL_RESTRICT, value: modbus/+/+/set}
        # Short times, so that you need not wait for the effect of an outage.
        - {name: MQTT_KEEP_ALIVE, value: 5s}
        - {name: MQTT_MAX_BACKOFF, value: 4s}
        - {name: QUEUE_SIZE, value: 16Mi}
        ports:
        - {name: mqtt, containerPort: 1883}
        - {name: metrics, containerPort: 9090}
        volumeMounts: [{name: data, mountPath: /data}]
        resources: {requests: {memory: 4Mi}, limits: {memory: 24Mi}}
---
apiVersion: v1
kind: Service
metadata: {name: mqtt-bridge}
spec:
  selector: {app: mqtt-bridge}
  ports:
  - {name: mqtt, port: 1883}
  - {name: metrics, port: 9090}
