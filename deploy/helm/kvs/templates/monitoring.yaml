{{- /* No Prometheus operator has run these objects. Tests check the rules with promtool. */ -}}
{{- $name := include "kvs.name" . -}}
{{- $own := .Values.monitoring -}}
{{- $job := printf "kvs/%s/%s" .Release.Namespace $name -}}
{{- if $own.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "kvs.metadata" (list . "metrics") | nindent 2 }}
    {{- with $own.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- omit (include "kvs.selector" (list . "server") | fromYaml) "app.kubernetes.io/component" | toYaml | nindent 6 }}
    matchExpressions:
      - { key: app.kubernetes.io/component, operator: In, values: [server, viewleader] }
  podMetricsEndpoints:
    - port: http
      interval: {{ $own.podMonitor.interval }}
      # Keeps the label `namespace` of the metrics of kvs namespaces.
      honorLabels: true
      relabelings:
        # The alerts and the dashboard expect one job for each cluster, with "kvs" in its name.
        - { action: replace, targetLabel: job, replacement: {{ $job }} }
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
      {{- if ne .Values.tls.source "none" }}
      {{- $secret := include "kvs.secret" (list . "monitor") }}
      scheme: https
      tlsConfig:
        serverName: {{ include "kvs.host" . }}
        ca:
          secret: { name: {{ $secret }}, key: ca.crt }
        cert:
          secret: { name: {{ $secret }}, key: tls.crt }
        keySecret: { name: {{ $secret }}, key: tls.key }
      {{- end }}
{{- end }}
{{- if $own.rules.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "kvs.metadata" (list . "alerts") | nindent 2 }}
    {{- with $own.rules.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $rules := .Files.Get "files/alerts.yml" | required "files/alerts.yml is missing" }}
  {{- if $own.podMonitor.enabled }}
  {{- /* The cluster is expected while the release exists, also if Prometheus has never seen it. */}}
  {{- $rules = replace `or on () absent(up{job=~".*kvs.*"})` (printf "or absent(up{job=%q})" $job) $rules }}
  {{- end }}
  {{- $rules | nindent 2 }}
{{- end }}
{{- if $own.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "kvs.metadata" (list . "dashboard") | nindent 2 }}
    {{- with $own.dashboard.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
data:
  kvs.json: {{ .Files.Get "files/dashboard.json" | required "files/dashboard.json is missing" | toJson }}
{{- end }}
