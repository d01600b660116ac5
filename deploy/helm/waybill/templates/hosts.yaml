{{- $name := include "waybill.name" . }}
{{- $http := .Values.http }}
{{- $bundles := .Values.bundles }}
{{- $scheme := $http.tlsSecret | empty | ternary "HTTP" "HTTPS" }}
{{- if not (or $http.trustedProxies $http.tlsSecret) }}
{{- fail "tokens would cross the network unprotected; set http.tlsSecret, or http.trustedProxies if a proxy ends TLS" }}
{{- end }}
{{- if and $bundles.volume $bundles.partners }}
{{- fail "set either bundles.volume or bundles.partners" }}
{{- end }}
# A StatefulSet, because each host must find its own journal again after a restart.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-hosts
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "waybill.hosts" . | nindent 6 }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ quote .Values.data.size }} } }
        {{- with .Values.data.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
  template:
    metadata:
      labels: {{- include "waybill.hosts" . | nindent 8 }}
      {{- $checksum := .Values.restartOnConfigChange | ternary (dict "checksum/config" (sha256sum .Values.config)) dict }}
      annotations: {{ merge $checksum .Values.podAnnotations | toJson }}
    spec:
      {{- include "waybill.pod" . | nindent 6 }}
      serviceAccountName: {{ include "waybill.account" . }}
      affinity: {{ toJson .Values.affinity }}
      topologySpreadConstraints: {{ toJson .Values.topologySpreadConstraints }}
      terminationGracePeriodSeconds: {{ add .Values.shutdownSeconds 30 }}
      containers:
        - name: waybill
          {{- include "waybill.container" . | nindent 10 }}
          args: [serve, --log-json]
          ports: [{ name: http, containerPort: {{ $http.port }} }]
          envFrom: {{ toJson .Values.envFrom }}
          env:
            - { name: WAYBILL_CONFIG, value: /etc/waybill/config/waybill.toml }
            - { name: WAYBILL_DATA, value: /var/lib/waybill }
            - { name: WAYBILL_PARTNERS, value: {{ printf "/etc/waybill/partners/%s" $bundles.path | clean | quote }} }
            - { name: WAYBILL_ROLES, value: {{ join "," .Values.roles | quote }} }
            - { name: WAYBILL_DATABASE_URL, value: {{ required "set database.url" .Values.database.url | quote }} }
            - { name: WAYBILL_WORKER_SHUTDOWN_SECONDS, value: "{{ int .Values.shutdownSeconds }}" }
            - { name: WAYBILL_HTTP_LISTEN, value: "{{ $http.address }}:{{ $http.port }}" }
            {{- with $http.publicUrl }}
            - { name: WAYBILL_HTTP_PUBLIC_URL, value: {{ quote . }} }
            {{- end }}
            {{- with $http.trustedProxies }}
            - { name: WAYBILL_HTTP_TRUSTED_PROXIES, value: {{ join "," . | quote }} }
            {{- end }}
            {{- if $http.tlsSecret }}
            - { name: WAYBILL_HTTP_CERTIFICATE_FILE, value: /etc/waybill/tls/tls.crt }
            - { name: WAYBILL_HTTP_KEY_FILE, value: /etc/waybill/tls/tls.key }
            {{- end }}
            {{- if .Values.database.passwordsSecret }}
            {{- include "waybill.passwordVariables" . | trim | nindent 12 }}
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          # /livez does not ask the database, so no host is killed while the database is away.
          startupProbe:
            httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }
            timeoutSeconds: 5
          # Proxies need a moment to learn that the pod is ending.
          lifecycle: { preStop: { exec: { command: [sleep, "5"] } } }
          volumeMounts:
            - { name: data, mountPath: /var/lib/waybill }
            - { name: config, mountPath: /etc/waybill/config, readOnly: true }
            - { name: partners, mountPath: /etc/waybill/partners, readOnly: {{ not (empty $bundles.volume) }} }
            {{- range $partner, $_ := $bundles.partners }}
            - { name: bundle-{{ sha256sum $partner | trunc 12 }}, mountPath: "/etc/waybill/partners/{{ $partner }}", readOnly: true }
            {{- end }}
            {{- if .Values.database.passwordsSecret }}
            - { name: passwords, mountPath: /etc/waybill/passwords, readOnly: true }
            {{- end }}
            {{- if $http.tlsSecret }}
            - { name: tls, mountPath: /etc/waybill/tls, readOnly: true }
            {{- end }}
            {{- include "waybill.mounts" . | nindent 12 }}
      volumes:
        - { name: config, configMap: { name: {{ $name }} } }
        - {{ merge (dict "name" "partners") ($bundles.volume | default (dict "emptyDir" dict)) | toJson }}
        {{- range $partner, $from := $bundles.partners }}
        {{- if not (or $from.configMap $from.secret) }}
        {{- fail (printf "set configMap, secret or both under bundles.partners.%s" $partner) }}
        {{- end }}
        - name: bundle-{{ sha256sum $partner | trunc 12 }}
          projected:
            defaultMode: 288
            sources:
              {{- with $from.configMap }}
              - configMap: { name: {{ quote . }} }
              {{- end }}
              {{- with $from.secret }}
              - secret: { name: {{ quote . }} }
              {{- end }}
        {{- end }}
        {{- if .Values.database.passwordsSecret }}
        {{- include "waybill.passwordsVolume" . | nindent 8 }}
        {{- end }}
        {{- with $http.tlsSecret }}
        - { name: tls, secret: { secretName: {{ quote . }}, defaultMode: 288 } }
        {{- end }}
        {{- include "waybill.volumes" . | nindent 8 }}
