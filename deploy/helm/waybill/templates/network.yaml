{{- $name := include "waybill.name" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
spec:
  selector: {{- include "waybill.hosts" . | nindent 4 }}
  ports: [{ name: http, port: {{ .Values.http.port }}, targetPort: http }]
---
# It names each host, also one that is not ready, for Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-hosts
  labels: {{- include "waybill.labels" . | nindent 4 }}
    app.kubernetes.io/component: host
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "waybill.hosts" . | nindent 4 }}
  ports: [{ name: http, port: {{ .Values.http.port }}, targetPort: http }]
{{- if .Values.ingress.enabled }}
{{- $host := required "set ingress.host" .Values.ingress.host }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.ingress.annotations }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: [{{ quote $host }}]
      {{- with .Values.ingress.tlsSecret }}
      secretName: {{ quote . }}
      {{- end }}
  rules:
    - host: {{ quote $host }}
      http:
        paths: [{ path: /, pathType: Prefix, backend: { service: { name: {{ $name }}, port: { name: http } } } }]
{{- end }}
{{- if .Values.networkPolicy.from }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "waybill.hosts" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress: [{ from: {{ toJson .Values.networkPolicy.from }}, ports: [{ port: http }] }]
{{- end }}
