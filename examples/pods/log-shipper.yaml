# A sidecar is an init container with `restartPolicy: Always`. It starts in init order, runs alongside the apps, and is
# stopped when they have completed. Adapted from the Job example in the Kubernetes documentation.
#
#   husk run examples/pods/log-shipper.yaml
#
# The app writes to a file. The sidecar copies the lines of that file to its own log.
apiVersion: batch/v1
kind: Job
metadata:
  name: log-shipper
spec:
  template:
    spec:
      restartPolicy: Never
      volumes:
      - name: logs
        emptyDir: {}
      initContainers:
      - name: shipper
        image: alpine
        restartPolicy: Always
        command: ["sh", "-c", "tail -F /opt/logs.txt"]
        volumeMounts: [{name: logs, mountPath: /opt}]
      containers:
      - name: app
        image: alpine
        command:
        - sh
        - -c
        - |
          for n in 1 2 3; do
            echo "order $n is packed" >> /opt/logs.txt
            sleep 1
          done
        volumeMounts: [{name: logs, mountPath: /opt}]
