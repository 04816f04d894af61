{{/* The name of the chart is its alias in a parent chart, which may have several kvs clusters. */}}
{{- define "kvs.application" -}}
{{ .Values.nameOverride | default .Chart.Name | lower | replace "_" "-" }}
{{- end }}

{{/* At most 40 characters, because the name of a StatefulSet or a CronJob has at most 52. */}}
{{- define "kvs.name" -}}
{{- $own := include "kvs.application" . -}}
{{- /* A parent chart may give its own objects the name of the release. */ -}}
{{- $isEnough := and .Chart.IsRoot (contains $own .Release.Name) -}}
{{- $usual := ternary .Release.Name (printf "%s-%s" .Release.Name $own) $isEnough -}}
{{- .Values.fullnameOverride | default $usual | trunc 40 | trimSuffix "-" -}}
{{- end }}

{{/* Takes (list $ COMPONENT). */}}
{{- define "kvs.selector" -}}
app.kubernetes.io/name: {{ include "kvs.application" (first .) | quote }}
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes (list $ COMPONENT). */}}
{{- define "kvs.labels" -}}
{{- $root := first . -}}
{{- $labels := include "kvs.selector" . | fromYaml -}}
{{- $_ := set $labels "app.kubernetes.io/version" $root.Chart.AppVersion -}}
{{- $_ = set $labels "app.kubernetes.io/managed-by" $root.Release.Service -}}
{{- $_ = set $labels "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") -}}
{{ merge $labels $root.Values.commonLabels | toYaml }}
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

{{/* The first part of a repository is a registry if it has a dot or a port, or is localhost. */}}
{{- define "kvs.image" -}}
{{- $image := .Values.image -}}
{{- with .Values.global.imageRegistry -}}
{{ . }}/{{ regexReplaceAll "^([^/]*[.:][^/]*|localhost)/" $image.repository "" }}
{{- else -}}
{{ $image.repository }}
{{- end -}}
:{{ $image.tag | default .Chart.AppVersion }}{{ with $image.digest }}@{{ . }}{{ end }}
{{- end }}

{{/* Name of the Secret with a certificate. Takes (list $ USER), or (list $ "node"). */}}
{{- define "kvs.secret" -}}
{{- $root := first . -}}
{{ get $root.Values.tls.secrets (last .) | default (printf "%s-%s-tls" (include "kvs.name" $root) (last .)) }}
{{- end }}
