# Toggles a GPIO pin.
#
# Declare the pin in the agent's configuration:
#
#   husk:
#     devices:
#       gpio.husk.dev/led: {chip: gpiochip0, line: 7, direction: output}
#
# The pod claims it exclusively, like a GPU. The pin is switched off when the container ends for any reason.
#
#   husk agent --config config.yaml &
#   husk apply -f examples/pods/blinky.yaml
apiVersion: v1
kind: Pod
metadata:
  name: blinky
spec:
  containers:
  - name: blinky
    image: blinky
    args: ["led", "500"]
    resources:
      limits:
        gpio.husk.dev/led: 1
