apiVersion: v1
kind: ConfigMap
metadata: {name: gateway}
data: {mode: from-config-map}
---
{{- if .Values.persistent }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: gateway}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
{{- end }}
apiVersion: v1
kind: Service
metadata: {name: gateway}
spec:
  type: NodePort
  selector: {app: gateway}
  ports:
  {{- if .Values.persistent }}
  - {name: discovery, port: 1883, protocol: UDP}
  - {name: mqtt, port: 1883}
  {{- else }}
  - {port: 1883}
  {{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: gateway}
spec:
  selector: {matchLabels: {app: gateway}}
  template:
    metadata: {labels: {app: gateway}}
    spec:
      terminationGracePeriodSeconds: 1
      initContainers:
      {{- range ternary (list "backup" "migrate") (list "migrate") .Values.persistent }}
      - name: {{ . }}
        image: busybox
        command: [sh, -c, "echo {{ . }} >> /data/steps"]
        volumeMounts: [{name: data, mountPath: /data}]
      {{- end }}
      containers:
      - name: app
        image: busybox
        command: [sh, -c, "echo $MODE $(cat /data/steps); sleep 100000"]
        volumeMounts: [{name: data, mountPath: /data}]
      {{- if .Values.persistent }}
        env: [{name: MODE, value: plain}]
        ports: [{containerPort: 1883, protocol: UDP}, {containerPort: 1883}]
        livenessProbe: {httpGet: {port: 1883}, initialDelaySeconds: 3600}
        readinessProbe: {exec: {command: [cat, /data/steps]}, periodSeconds: 1, timeoutSeconds: 30}
      volumes: [{name: data, persistentVolumeClaim: {claimName: gateway}}]
      {{- else }}
        env: [{name: MODE, valueFrom: {configMapKeyRef: {name: gateway, key: mode}}}]
        ports: [{containerPort: 1883}]
        livenessProbe: {tcpSocket: {port: 1883}, initialDelaySeconds: 3600}
      volumes: [{name: data, emptyDir: {}}]
      {{- end }}
