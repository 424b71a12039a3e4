# A Job that reads two tariff registers. Its sidecar never exits by itself, and must not keep the Job from completing.
apiVersion: batch/v1
kind: Job
metadata: {name: meter-readout}
spec:
  template:
    spec:
      volumes: [{name: billing, emptyDir: {}}]
      initContainers:
      - name: uplink
        restartPolicy: Always
        image: alpine
        command: [sh, -c, "cd /outbox && tail -F registers.csv"]
        volumeMounts: [{name: billing, mountPath: /outbox}]
      containers:
      - name: reader
        image: alpine
        command:
        - sh
        - -c
        - printf '%s,%s\n' day 18204 night 7731 > /billing/registers.csv
        volumeMounts: [{name: billing, mountPath: /billing}]
      restartPolicy: Never
