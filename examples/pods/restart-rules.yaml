# A container can override the pod's restart policy, and add rules that match exit codes. Here, exit code 42 restarts
# the container and any other code does not.
#
#   husk run examples/pods/restart-rules.yaml
#
# The first attempt exits with 42 and is restarted. The second exits with 7, which matches no rule, so the pod fails.
apiVersion: v1
kind: Pod
metadata:
  name: restart-rules
spec:
  restartPolicy: Never
  volumes:
  - name: state
    emptyDir: {}
  containers:
  - name: worker
    image: busybox
    command:
    - sh
    - -c
    - |
      if [ -e /state/tried ]; then
        echo "this is not going to work"
        exit 7
      fi
      touch /state/tried
      echo "worth another try"
      exit 42
    restartPolicy: Never       # required with rules; applies if none matches
    restartPolicyRules:
    - action: Restart
      exitCodes:
        operator: In
        values: [42]
    volumeMounts: [{name: state, mountPath: /state}]
