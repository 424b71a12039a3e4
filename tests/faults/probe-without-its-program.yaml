# Never becomes Ready: the toolbox runs `cat`, which reports that the file is missing.
apiVersion: v1
kind: Pod
metadata: {name: no-cat}
spec:
  containers:
  - name: app
    image: ./sleep-without-arguments.wat
    readinessProbe: {exec: {command: [cat, /never/there]}, periodSeconds: 1}
