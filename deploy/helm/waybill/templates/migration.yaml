{{- if .Values.migration.enabled }}
{{- $setsPasswords := and .Values.migration.setPasswords .Values.database.passwordsSecret }}
{{- $args := concat (list "migrate") (empty $setsPasswords | ternary list (list "--passwords-from-env")) .Values.migration.extraArgs }}
{{- $name := printf "%s-migrate" (include "waybill.name" .) }}
{{- $account := .Values.serviceAccount }}
{{- if not $account.name }}
# The hosts' account does not exist yet when the job first runs.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
  {{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" "before-hook-creation" }}
  annotations: {{ merge $hook $account.annotations | toJson }}
---
{{- end }}
# It runs before the chart's other objects exist, so it uses none of them.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "waybill.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 2
  template:
    metadata:
      labels: {{- include "waybill.labels" . | nindent 8 }}
    spec:
      {{- include "waybill.pod" . | nindent 6 }}
      serviceAccountName: {{ $account.name | default $name | quote }}
      restartPolicy: Never
      containers:
        - name: migrate
          {{- include "waybill.container" . | nindent 10 }}
          args: {{ toJson $args }}
          env:
            {{- include "waybill.adminVariable" . | nindent 12 }}
            {{- if $setsPasswords }}
            {{- include "waybill.passwordVariables" . | trim | nindent 12 }}
            {{- end }}
          volumeMounts:
            {{- if $setsPasswords }}
            - { name: passwords, mountPath: /etc/waybill/passwords, readOnly: true }
            {{- end }}
            {{- include "waybill.mounts" . | nindent 12 }}
      volumes:
        {{- if $setsPasswords }}
        {{- include "waybill.passwordsVolume" . | nindent 8 }}
        {{- end }}
        {{- include "waybill.volumes" . | nindent 8 }}
{{- end }}
