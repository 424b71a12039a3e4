apiVersion: v1
kind: Pod
metadata:
  name: lamp
spec:
  containers:
  - name: lamp
    image: ./lamp.wat
    resources:
      limits:
        gpio.husk.dev/lamp: 1
