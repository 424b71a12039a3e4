# Termination order: all preStop hooks, SIGTERM to the apps, SIGTERM to the sidecars, SIGKILL after the grace period.
#
#   husk run examples/pods/graceful-stop.yaml          then press Ctrl-C
#   husk run examples/pods/graceful-stop.yaml --timeout 5s
#
# The hook takes one second and writes to a file. The app's SIGTERM handler takes two more seconds. The sidecar is
# signalled only after the app has exited, so its handler reads the app's complete output.
apiVersion: v1
kind: Pod
metadata:
  name: graceful-stop
spec:
  terminationGracePeriodSeconds: 20
  volumes:
  - name: words
    emptyDir: {}
  initContainers:
  - name: listener
    image: busybox
    restartPolicy: Always
    command: ["sh", "-c", "trap 'echo \"$(wc -l < /words/app) words were spoken\"; exit 0' TERM; tail -F /words/app"]
    volumeMounts: [{name: words, mountPath: /words}]
  containers:
  - name: app
    image: busybox
    command:
    - sh
    - -c
    - |
      trap 'echo "TERM: putting things away" >> /words/app; sleep 2; echo "done" >> /words/app; exit 0' TERM
      echo "at work" >> /words/app
      while true; do sleep 1; done
    lifecycle:
      preStop:
        exec: {command: ["sh", "-c", "echo 'preStop: no new guests' >> /words/app; sleep 1"]}
    volumeMounts: [{name: words, mountPath: /words}]
