# Gets its priority from alarm-priority.yaml.
apiVersion: v1
kind: Pod
metadata: {name: smoke-alarm}
spec:
  priorityClassName: alarm
  containers: [{name: siren, image: pause}]
