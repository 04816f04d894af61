{{- $own := .Values.backup -}}
{{- if or $own.to .Values.restore.from }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kvs.metadata" (list . "backup") | nindent 2 }}
  {{- with $own.serviceAccountAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
{{- if $own.to }}
{{- $args := list "--timeout=30s" "backup" $own.to }}
{{- if $own.keep }}
{{- $args = append $args (printf "--keep=%d" (int $own.keep)) }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "kvs.metadata" (list . "backup") | nindent 2 }}
spec:
  schedule: {{ quote $own.schedule }}
  {{- include "kvs.fields" (list $own "timeZone") | indent 2 }}
  suspend: {{ $own.suspend }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int $own.activeDeadlineSeconds }}
      template:
        {{- include "kvs.clientPod" (dict "root" . "name" "backup" "account" "backup" "args" $args "with" $own) | nindent 8 }}
{{- end }}
{{- with .Values.restore.from | default $own.to }}
{{- $args := concat (list "--timeout=1m" "restore" .) (include "kvs.options" $.Values.restore.options | fromYamlArray) }}
---
# Only a template for `kubectl create job --from`: it is suspended, and its day does not exist.
# A Job or a hook would run again whenever a tool applies the manifests.
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "kvs.metadata" (list $ "restore") | nindent 2 }}
spec:
  schedule: 0 0 31 2 *
  suspend: true
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        {{- include "kvs.clientPod" (dict "root" $ "name" "restore" "account" "backup" "args" $args "with" $own) | nindent 8 }}
{{- end }}
