apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "waybill.name" . }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "waybill.hosts" . | nindent 6 }}
