apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: meter
spec:
  selector: {matchLabels: {app: meter}}
  updateStrategy: {type: OnDelete}
  template:
    metadata:
      labels: {app: meter}
      annotations:
        husk.dev/trial: 3s
        husk.dev/trial-deadline: 20s
    spec:
      runtimeClassName: husk
      tolerations: [{key: husk.dev/runtime, operator: Exists}]
      terminationGracePeriodSeconds: 1
      volumes:
      - {name: map, configMap: {name: meter}}
      containers:
      - name: meter
        image: busybox
        volumeMounts: [{name: map, mountPath: /map}]
        command:
        - sh
        - -c
        - |
          while :; do
            unit=$(cat /map/unit)
            if [ "$unit" = absent ]; then echo "husk.dev/working: 0/1 the unit is silent"
            else echo "husk.dev/working: 1/1"; echo "read $unit"; fi
            sleep 1
          done
