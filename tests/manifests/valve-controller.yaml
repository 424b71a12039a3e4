# The interlock finds too much pressure. It is not retried, despite the pod's policy, and the actuator never starts.
apiVersion: v1
kind: Pod
metadata: {name: valve-controller}
spec:
  initContainers:
  - name: interlock
    restartPolicy: Never
    image: busybox
    command:
    - sh
    - -c
    - |
      kilopascals=910
      if [ "$kilopascals" -gt 600 ]; then exit 9; fi
  containers:
  - {name: actuator, image: pause}
  restartPolicy: Always
