# The rain gauge is optional and not fitted. It overrides the pod's restart policy, so the station runs without it.
apiVersion: v1
kind: Pod
metadata: {name: weather-station}
spec:
  containers:
  - name: anemometer
    image: registry.k8s.io/busybox
    command: [sh, -c, "echo 'wind 4 m/s'; sleep 24h"]
  - name: rain-gauge
    restartPolicy: Never
    image: registry.k8s.io/busybox
    command: [sh, -c, "test -e /etc/rain-gauge.conf || exit 6"]
  restartPolicy: OnFailure
