{{- if .Values.purge.schedule }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "waybill.name" . }}-purge
  labels: {{- include "waybill.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.purge.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          labels: {{- include "waybill.labels" . | nindent 12 }}
        spec:
          {{- include "waybill.pod" . | nindent 10 }}
          serviceAccountName: {{ include "waybill.account" . }}
          restartPolicy: Never
          containers:
            - name: purge
              {{- include "waybill.container" . | nindent 14 }}
              args: [purge]
              # In the image's own directory, which is a volume, a relative export_directory would be lost with the pod.
              workingDir: /
              env:
                - { name: WAYBILL_CONFIG, value: /etc/waybill/config/waybill.toml }
                {{- include "waybill.adminVariable" . | nindent 16 }}
              volumeMounts:
                - { name: config, mountPath: /etc/waybill/config, readOnly: true }
                {{- include "waybill.mounts" . | nindent 16 }}
          volumes:
            - { name: config, configMap: { name: {{ include "waybill.name" . }} } }
            {{- include "waybill.volumes" . | nindent 12 }}
{{- end }}
