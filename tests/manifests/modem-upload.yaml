# Dials again only if the line is busy (16) or the call times out (110). Creating /modem/hangup ends the call normally.
apiVersion: v1
kind: Pod
metadata: {name: modem-upload}
spec:
  volumes: [{name: modem, emptyDir: {}}]
  containers:
  - name: dialer
    restartPolicy: Never
    restartPolicyRules:
    - exitCodes: {operator: In, values: [16, 110]}
      action: Restart
    image: busybox
    command: [sh, -c, "until test -e /modem/hangup; do sleep 0.2; done"]
    volumeMounts: [{name: modem, mountPath: /modem}]
  restartPolicy: Never
