# A JavaScript HTTP server decodes sensor payloads. It runs as a sidecar, and the app sends it one request. In this
# directory, after `npm ci`:
#
#   npx jco componentize app.js --wit world.wit -o decoder.wasm
#   husk run pod.yaml
apiVersion: v1
kind: Pod
metadata:
  name: decoder
spec:
  restartPolicy: Never
  initContainers:
  - name: decoder
    image: ./decoder.wasm
    restartPolicy: Always
    ports:
    - {name: http, containerPort: 8080}
    resources:
      limits: {memory: 32Mi}
    startupProbe:
      httpGet: {path: /healthz, port: http}
      periodSeconds: 1
      failureThreshold: 30
  containers:
  - name: client
    image: busybox
    command: [wget, -q, -O-, --post-data, 0866615fff06a05e, "http://localhost:8080/decode"]
