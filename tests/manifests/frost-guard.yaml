# Runs only on a node in an unheated area.
apiVersion: v1
kind: Pod
metadata: {name: frost-guard}
spec:
  containers: [{name: thermostat, image: "registry.k8s.io/pause:3.10"}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
        - matchExpressions: [{key: plant.example/area, operator: In, values: [yard, pump-house, roof]}]
