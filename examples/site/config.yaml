# The agent's configuration on the demo site's board. All but `devices` is the image's default.
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
staticPodPath: /data/pods
systemReserved: {memory: 32Mi}
husk:
  bundlesPath: /data/bundles
  trustedKeys: [/data/trust.d]
  requireSignedBundles: true
  secureListen: "[::]:6443"
  credentialsPath: /data/credentials
  devices:
    # The adapter is found by its serial number, in any port.
    serial.husk.dev/rs485: {path: 'usb:serial=METER', baudRate: 19200, parity: even}
    # Both controllers are on the same bus. The second one plays a sensor.
    can.husk.dev/bus: {interface: can0, bitRate: 250000}
    can.husk.dev/sensor: {interface: can1, bitRate: 250000}
