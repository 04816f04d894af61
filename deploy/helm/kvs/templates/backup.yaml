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
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int $own.activeDeadlineSeconds }}
      template:
        {{- include "kvs.clientPod" (dict "root" . "name" "backup" "account" "backup" "args" $args "with" $own) | nindent 8 }}
{{- end }}
{{- if .Values.restore.from }}
{{- $args := list "--timeout=1m" "restore" .Values.restore.from }}
{{- $args = concat $args (include "kvs.options" .Values.restore.options | fromYamlArray) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "kvs.metadata" (list . "restore") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  # For a cluster that starts slowly. An attempt after one that has written records is refused.
  backoffLimit: 3
  template:
    {{- include "kvs.clientPod" (dict "root" . "name" "restore" "account" "backup" "args" $args "with" $own) | nindent 4 }}
{{- end }}
