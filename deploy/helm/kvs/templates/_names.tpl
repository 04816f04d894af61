{{/* At most 40 characters, because the name of a StatefulSet or a CronJob has at most 52. */}}
{{- define "kvs.name" -}}
{{- $usual := ternary .Release.Name (printf "%s-kvs" .Release.Name) (contains "kvs" .Release.Name) -}}
{{- .Values.fullnameOverride | default $usual | trunc 40 | trimSuffix "-" -}}
{{- end }}

{{/* Takes (list $ COMPONENT). */}}
{{- define "kvs.selector" -}}
app.kubernetes.io/name: kvs
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes (list $ COMPONENT). */}}
{{- define "kvs.labels" -}}
{{- $root := first . -}}
{{ include "kvs.selector" . }}
app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ $root.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" }}
{{- end }}

{{/* Name, namespace and labels of the object PREFIX-COMPONENT. Takes (list $ COMPONENT). */}}
{{- define "kvs.metadata" -}}
name: {{ include "kvs.name" (first .) }}-{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "kvs.labels" . | nindent 2 }}
{{- end }}

{{/* DNS name of the headless Service of a component. Takes (list $ COMPONENT). */}}
{{- define "kvs.domain" -}}
{{- $root := first . -}}
{{ include "kvs.name" $root }}-{{ last . }}.{{ $root.Release.Namespace }}.svc.{{ $root.Values.clusterDomain }}
{{- end }}

{{/* DNS name of the Service for clients. */}}
{{- define "kvs.host" -}}
{{ include "kvs.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The names of the node certificate, separated by spaces. */}}
{{- define "kvs.dnsNames" -}}
{{- $name := include "kvs.name" . -}}
{{- $host := include "kvs.host" . -}}
{{- $leaders := include "kvs.domain" (list . "viewleader") -}}
{{ $name }} {{ $name }}.{{ .Release.Namespace }} {{ $host }} {{ $host }}.{{ .Values.clusterDomain }} *.{{ include "kvs.domain" (list . "server") }} {{ $leaders }} *.{{ $leaders }} localhost
{{- end }}

{{/* Name of the Secret with a certificate. Takes (list $ USER), or (list $ "node"). */}}
{{- define "kvs.secret" -}}
{{- $root := first . -}}
{{ get $root.Values.tls.secrets (last .) | default (printf "%s-%s-tls" (include "kvs.name" $root) (last .)) }}
{{- end }}
