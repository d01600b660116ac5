{{/* Short enough for the suffixes that the chart and Kubernetes add. */}}
{{- define "waybill.name" -}}
{{ contains "waybill" .Release.Name | ternary .Release.Name (printf "%s-waybill" .Release.Name) | trunc 44 | trimSuffix "-" }}
{{- end }}

{{/* The account of the hosts and of the purge. */}}
{{- define "waybill.account" -}}
{{ .Values.serviceAccount.name | default (include "waybill.name" .) | quote }}
{{- end }}

{{/* Selects the hosts, and not the pods of the jobs. */}}
{{- define "waybill.hosts" -}}
app.kubernetes.io/name: waybill
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: host
{{- end }}

{{- define "waybill.labels" -}}
app.kubernetes.io/name: waybill
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* What all pods have in common. */}}
{{- define "waybill.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.initContainers }}
initContainers: {{ toJson . }}
{{- end }}
{{- end }}

{{/* What all containers have in common. */}}
{{- define "waybill.container" -}}
image: "{{ required "set image.repository to where you have pushed the image" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {{ toJson .Values.resources }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The volumes of all pods. 288 is the mode 0440: Waybill refuses a partner's key with Kubernetes' default, 0644. */}}
{{- define "waybill.volumes" -}}
- { name: tmp, emptyDir: {} }
{{- range $index, $name := .Values.secrets }}
- { name: secret-{{ $index }}, secret: { secretName: {{ quote $name }}, defaultMode: 288 } }
{{- end }}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* No mount has a subPath, because Kubernetes would never update its files. */}}
{{- define "waybill.mounts" -}}
- { name: tmp, mountPath: /tmp }
{{- range $index, $name := .Values.secrets }}
- { name: secret-{{ $index }}, mountPath: "/etc/waybill/secrets/{{ $name }}", readOnly: true }
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "waybill.passwordsVolume" -}}
- name: passwords
  secret:
    secretName: {{ quote .Values.database.passwordsSecret }}
    defaultMode: 288
    items:
      {{- range .Values.database.logins }}
      - { key: WAYBILL_PASSWORD_{{ upper . }}, path: {{ . }} }
      {{- end }}
{{- end }}

{{/* The passwords are files, so that a host gets a new one without a restart. */}}
{{- define "waybill.passwordVariables" -}}
{{- range .Values.database.logins }}
- { name: WAYBILL_PASSWORD_{{ upper . }}_FILE, value: /etc/waybill/passwords/{{ . }} }
{{- end }}
{{- end }}

{{- define "waybill.adminVariable" -}}
- name: WAYBILL_ADMIN_URL
  valueFrom: { secretKeyRef: { name: {{ quote .Values.database.adminSecret }}, key: WAYBILL_ADMIN_URL } }
{{- end }}
