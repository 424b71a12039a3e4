# A store-and-forward MQTT bridge. Pods publish to mqtt-bridge:1883, and the bridge forwards to your broker.
# Replace broker.example.com in both places, and set the credentials. See docs/guide/protocols.md#mqtt-bridge.
#
#   kubectl create secret generic broker-tls --from-file=ca.crt --from-file=tls.crt --from-file=tls.key
#   husk apply -f mqtt-bridge.yaml
apiVersion: v1
kind: Secret
metadata: {name: mqtt-bridge}
stringData: {username: gateway, password: change-me}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: mqtt-bridge}
spec:
  # Two bridges must never use the same queue.
  accessModes: [ReadWriteOncePod]
  resources: {requests: {storage: 80Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: mqtt-bridge}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: mqtt-bridge}}
  template:
    metadata:
      labels: {app: mqtt-bridge}
      # The node speaks TLS to the broker. See docs/guide/networking.md#tls.
      annotations: {husk.dev/trial: 60s, husk.dev/tls: "[{host: broker.example.com, port: 8883, volume: tls}]"}
    spec:
      volumes:
      - {name: data, persistentVolumeClaim: {claimName: mqtt-bridge}}
      # No container mounts this volume, so only the node can read the key.
      - {name: tls, secret: {secretName: broker-tls}}
      containers:
      - name: bridge
        image: mqtt-bridge
        env:
        - {name: MQTT_URL, value: "mqtts://broker.example.com:8883"}
        # The ID must be unique at the broker, and stay the same when the pod is replaced.
        - {name: MQTT_CLIENT_ID, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: MQTT_USERNAME, valueFrom: {secretKeyRef: {name: mqtt-bridge, key: username}}}
        - {name: MQTT_PASSWORD, valueFrom: {secretKeyRef: {name: mqtt-bridge, key: password}}}
        # These topics are passed from the broker to local subscribers.
        - {name: MQTT_SUBSCRIBE, value: "commands/$(MQTT_CLIENT_ID)/#"}
        # No pod may write Modbus registers. To let the broker's clients write them, restrict
        # modbus/$(MQTT_CLIENT_ID)/+/set in the broker, and add it to MQTT_SUBSCRIBE.
        - {name: LOCAL_RESTRICT, value: "modbus/+/set, modbus/+/+/set"}
        # The broker retains `online` or `offline` here.
        - {name: MQTT_STATUS_TOPIC, value: status/$(MQTT_CLIENT_ID)}
        - {name: QUEUE_SIZE, value: 64Mi}
        ports:
        - {name: mqtt, containerPort: 1883}
        - {name: metrics, containerPort: 9090}
        volumeMounts: [{name: data, mountPath: /data}]
        resources: {requests: {memory: 4Mi}, limits: {memory: 64Mi}}
        startupProbe: {httpGet: {path: /healthz, port: metrics}, initialDelaySeconds: 1, periodSeconds: 1, failureThreshold: 300}
        # A sync can take many seconds on an SD card.
        livenessProbe: {httpGet: {path: /healthz, port: metrics}, initialDelaySeconds: 10, periodSeconds: 30, timeoutSeconds: 20}
---
apiVersion: v1
kind: Service
metadata: {name: mqtt-bridge}
spec:
  selector: {app: mqtt-bridge}
  ports:
  - {name: mqtt, port: 1883}
  - {name: metrics, port: 9090}
