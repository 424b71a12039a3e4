# A sidecar is an init container with `restartPolicy: Always`. It starts in init order, runs alongside the apps, and is
# stopped when they have completed.
#
#   husk run examples/pods/log-shipper.yaml
#
# The app puts each record into an outbox. The sidecar moves it from there to its own log.
apiVersion: batch/v1
kind: Job
metadata:
  name: log-shipper
spec:
  template:
    spec:
      restartPolicy: Never
      volumes:
      - name: outbox
        emptyDir: {}
      initContainers:
      - name: shipper
        image: alpine
        restartPolicy: Always
        command:
        - sh
        - -c
        - |
          while sleep 0.2; do
            if [ -e /outbox/record ]; then cat /outbox/record; rm /outbox/record; fi
          done
        volumeMounts: [{name: outbox, mountPath: /outbox}]
      containers:
      - name: app
        image: alpine
        command:
        - sh
        - -c
        - |
          for n in 1 2 3; do
            echo "order $n is packed" > /outbox/draft
            mv /outbox/draft /outbox/record
            while [ -e /outbox/record ]; do sleep 0.2; done
          done
        volumeMounts: [{name: outbox, mountPath: /outbox}]
