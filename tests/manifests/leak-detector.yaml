# Runs only in an area in which another pod drives a pump or a valve.
apiVersion: v1
kind: Pod
metadata: {name: leak-detector}
spec:
  containers: [{name: float-switch, image: pause}]
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: plant.example/area
        labelSelector:
          matchExpressions: [{key: drives, operator: In, values: [pump, valve]}]
