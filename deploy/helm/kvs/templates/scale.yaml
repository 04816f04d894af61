{{- /*
Drains the servers that a revision removes, and cancels the drains of those that it brings back.
An upgrade runs it only if the number changes, so that an upgrade can repair a cluster that is down.
A rollback always runs it, because it uses the hooks as they were rendered for the former revision.

`helm template` leaves it out, because other tools would run it as an ordinary Job, and so cancel
the drains of an operator. Only there does `lookup` return nothing instead of a list object.
*/ -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" -}}
{{- $set := printf "%s-server" (include "kvs.name" .) -}}
{{- $wanted := int .Values.servers.replicas -}}
{{- $present := lookup "apps/v1" "StatefulSet" .Release.Namespace $set | dig "spec" "replicas" $wanted | int -}}
{{- $servers := list -}}
{{- range until $wanted -}}
{{- $servers = append $servers (printf "%s-%d.%s:7411" $set . (include "kvs.domain" (list $ "server"))) -}}
{{- end -}}
{{- $args := list "--timeout=30s" "view" "change" (printf "--servers=%s" (join "," $servers)) -}}
{{- $with := pick .Values.viewLeaders "resources" -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "kvs.metadata" (list . "scale") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ ternary "pre-rollback" "pre-upgrade,pre-rollback" (or (eq $present $wanted) (eq $present 0)) }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  template:
    {{- include "kvs.clientPod" (dict "root" . "name" "scale" "account" "server" "args" $args "with" $with) | nindent 4 }}
{{- end }}
