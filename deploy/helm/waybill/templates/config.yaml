apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "waybill.name" . }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
data:
  waybill.toml: {{ quote .Values.config }}
