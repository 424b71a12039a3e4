# Creating /bus/fault restarts all containers, so that the bus is scanned again.
# The rule has the draft spelling with `onExit`, which Husk accepts with a warning.
apiVersion: v1
kind: Pod
metadata: {name: bus-poller}
spec:
  volumes: [{name: bus, emptyDir: {}}]
  initContainers:
  - name: scan
    image: busybox
    command: [sh, -c, "rm -f /bus/fault; echo 'units 3 and 17' | tee /bus/units"]
    volumeMounts: [{name: bus, mountPath: /bus}]
  - name: line-monitor
    restartPolicy: Always
    restartPolicyRules:
    - onExit:
        exitCodes: {operator: In, values: [74]}
      action: RestartAllContainers
    image: busybox
    command: [sh, -c, "until test -e /bus/fault; do sleep 0.2; done; exit 74"]
    volumeMounts: [{name: bus, mountPath: /bus}]
  containers:
  - name: poller
    image: busybox
    command: [sh, -c, "read units < /bus/units; echo polling $units; sleep 24h"]
    volumeMounts: [{name: bus, mountPath: /bus}]
  restartPolicy: Never
