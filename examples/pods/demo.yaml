# The pod that `cargo xtask demo` runs. It goes through a complete lifecycle in about 15 seconds.
#
#   1. The init container `kitchen-setup` completes before any other container starts.
#   2. The sidecar `ticket-printer` starts and keeps running. Then the app starts.
#   3. The app `cook` becomes ready when its probe succeeds, fails once, restarts immediately and finishes its work.
#   4. When the app completes, the sidecar is stopped, the volume is removed and the phase is Succeeded.
apiVersion: v1
kind: Pod
metadata:
  name: demo
spec:
  restartPolicy: OnFailure
  terminationGracePeriodSeconds: 10
  volumes:
  - name: kitchen
    emptyDir: {}
  initContainers:
  - name: kitchen-setup
    image: busybox
    command: ["sh", "-c", "echo 'lighting the oven'; sleep 2; touch /kitchen/tickets; echo 'the kitchen is open'"]
    volumeMounts: [{name: kitchen, mountPath: /kitchen}]
  - name: ticket-printer
    image: busybox
    restartPolicy: Always
    command: ["sh", "-c", "trap 'echo \"printer off\"; exit 0' TERM; tail -F /kitchen/tickets"]
    volumeMounts: [{name: kitchen, mountPath: /kitchen}]
  containers:
  - name: cook
    image: busybox
    command:
    - sh
    - -c
    - |
      if [ ! -e /kitchen/burnt ]; then
        touch /kitchen/burnt
        echo 'first pancake: burnt'
        sleep 2
        exit 1
      fi
      sleep 1
      touch /kitchen/hot
      for guest in Ada Edsger Grace Barbara; do
        echo "pancake for $guest" >> /kitchen/tickets
        echo "served $guest"
        sleep 2
      done
      echo 'the kitchen is closed'
    readinessProbe:
      exec: {command: ["test", "-e", "/kitchen/hot"]}
      periodSeconds: 1
    volumeMounts: [{name: kitchen, mountPath: /kitchen}]
