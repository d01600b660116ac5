{{- $route := .Values.httpRoute | default dict }}
{{- if $route.enabled }}
{{- if not (and $route.parentRefs $route.host) }}
{{- fail "set httpRoute.parentRefs to your Gateway, and httpRoute.host" }}
{{- end }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "waybill.name" . }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
  annotations: {{ toJson $route.annotations }}
spec:
  parentRefs: {{ toJson $route.parentRefs }}
  hostnames: [{{ quote $route.host }}]
  rules:
    - backendRefs: [{ name: {{ include "waybill.name" . }}, port: {{ .Values.http.port }} }]
      {{- with $route.timeout }}
      timeouts: { request: {{ quote . }} }
      {{- end }}
{{- end }}
