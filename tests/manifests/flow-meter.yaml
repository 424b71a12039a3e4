# A Deployment whose sidecar follows the meter's journal. The two containers mount the volume at different paths.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: flow-meter
  labels: {medium: water}
spec:
  selector:
    matchLabels: {meter: inlet}
  replicas: 1
  template:
    metadata:
      labels: {meter: inlet, medium: water}
    spec:
      volumes: [{name: journal, emptyDir: {}}]
      initContainers:
      - name: uplink
        restartPolicy: Always
        image: alpine
        command: [tail, -n, "+1", -F, /outbox/inlet.csv]
        volumeMounts: [{name: journal, mountPath: /outbox}]
      containers:
      - name: counter
        image: alpine
        command:
        - sh
        - -c
        - |
          litres=0
          while sleep 0.2; do
            litres=$((litres + 25))
            echo "litres,$litres" >> /journal/inlet.csv
          done
        volumeMounts: [{name: journal, mountPath: /journal}]
