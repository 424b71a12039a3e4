# Two pods of two containers each, in 128 KB of RAM: `cargo xtask boards run netduinoplus2`.
# On emulated boards, the pin `led` heats the sensor and is wired to `button`.
apiVersion: v1
kind: Pod
metadata:
  name: thermostat
spec:
  initContainers:
  - name: sensor
    image: greenhouse
    restartPolicy: Always
    resources:
      limits: {cpu: 100m, memory: 3.5Ki, i2c.husk.dev/bus0: 1}
    readinessProbe:
      exec: {command: [husk, ready]} # reads the value of health::ready
      periodSeconds: 1
  containers:
  - name: heater
    image: greenhouse
    args: ["21"]
    resources:
      limits: {cpu: 200m, memory: 3.5Ki, gpio.husk.dev/led: 1}
---
apiVersion: v1
kind: Pod
metadata:
  name: presses
spec:
  containers:
  - name: counter
    image: mcu-counter
  - name: watcher
    image: mcu-counter
    command: [watch] # a function that the module exports
    resources:
      limits: {gpio.husk.dev/button: 1}
