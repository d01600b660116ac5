{{- $monitor := .Values.serviceMonitor | default dict }}
{{- if $monitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "waybill.name" . }}
  labels: {{ merge (include "waybill.labels" . | fromYaml) $monitor.labels | toJson }}
spec:
  # Only the service that names each host has these labels, so no host is counted twice.
  selector:
    matchLabels: {{- include "waybill.hosts" . | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      authorization:
        credentials: { name: {{ required "set serviceMonitor.tokenSecret" $monitor.tokenSecret | quote }}, key: token }
      {{- if .Values.http.tlsSecret }}
      {{- if not $monitor.tlsConfig }}
      {{- fail "Prometheus asks each host by its address; set serviceMonitor.tlsConfig.serverName to the name in the certificate" }}
      {{- end }}
      scheme: https
      tlsConfig: {{ toJson $monitor.tlsConfig }}
      {{- end }}
{{- end }}
