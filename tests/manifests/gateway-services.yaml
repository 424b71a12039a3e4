# The Services that gateway.yaml waits for. Their names resolve although they have no endpoints.
apiVersion: v1
kind: Service
metadata: {name: broker}
spec:
  ports:
  - {name: mqtt, port: 1883, targetPort: 11883, protocol: TCP}
  - {name: mqtt-sn, port: 1884, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata: {name: historian}
spec:
  ports: [{port: 4840, targetPort: 14840}]
