# A failed container restarts immediately the first time, then after 10 s, 20 s, 40 s and so on, up to 5 minutes.
# During the delay it is in CrashLoopBackOff, and its pod stays Running.
#
#   husk run examples/pods/crash-loop.yaml --timeout 45s
#   husk run examples/pods/crash-loop.yaml --timeout 20s --max-container-restart-period 2s
#
# To see the full back-off sequence without waiting, simulate it:
#
#   husk simulate examples/pods/crash-loop.yaml --scenario examples/pods/crash-loop.scenario.yaml --svg crash-loop.svg
apiVersion: v1
kind: Pod
metadata:
  name: crash-loop
spec:
  restartPolicy: OnFailure
  containers:
  - name: flaky
    image: busybox
    command: ["sh", "-c", "echo \"no database here\"; sleep 1; exit 3"]
