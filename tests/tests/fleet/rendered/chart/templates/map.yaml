apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  unit: {{ required "set unit" .Values.unit | quote }}
