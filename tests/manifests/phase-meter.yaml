# Measures one phase of a feeder, and is not scheduled until the feeder's PodGroup exists.
apiVersion: v1
kind: Pod
metadata: {namespace: substation, name: phase-meter}
spec:
  containers: [{name: current-clamp, image: pause}]
  schedulingGroup: {podGroupName: feeder-9}
