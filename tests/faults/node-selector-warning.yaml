# No agent has this label. `husk check` warns that the pod stays Pending there, and `husk run` starts it anyway.
apiVersion: v1
kind: Pod
metadata: {name: for-wasm}
spec:
  nodeSelector: {kubernetes.io/arch: wasm32-wasi}
  containers: [{name: app, image: pause}]
