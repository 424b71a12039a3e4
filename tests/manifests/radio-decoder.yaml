# Parses frames from any transmitter in range, so its container has no privileges.
apiVersion: v1
kind: Pod
metadata: {name: radio-decoder}
spec:
  containers:
  - name: decoder
    image: pause
    securityContext:
      runAsUser: 868
      runAsNonRoot: true
      seccompProfile: {type: RuntimeDefault}
      capabilities: {drop: [ALL]}
      allowPrivilegeEscalation: false
