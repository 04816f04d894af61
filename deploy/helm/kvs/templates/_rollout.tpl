{{/* Returns "true" if a pod is ready, and otherwise nothing. Takes (list $ NAME). */}}
{{- define "kvs.isReady" -}}
{{- $pod := lookup "v1" "Pod" (first .).Release.Namespace (last .) -}}
{{- if not (dig "metadata" "deletionTimestamp" "" $pod) -}}
{{- range dig "status" "conditions" list $pod -}}
{{- if and (eq .type "Ready") (eq .status "True") }}true{{ end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/*
Refuses a rolling update that would stop a pod while another is down (M3). Takes (list $
COMPONENT COUNT), with the number of pods that stay.

With the policy Parallel, Kubernetes replaces the pods from the highest number down, and waits only
for those that it has passed. No disruption budget applies. So the update is safe if the pods that
are down come first. That lets an upgrade repair a failed update, or a cluster that is down.
*/}}
{{- define "kvs.checkRollout" -}}
{{- $root := first . -}}
{{- $name := include "kvs.name" $root -}}
{{- $down := "" -}}
{{- if eq (index . 1) "server" -}}
{{- $down = "every view leader" -}}
{{- $leaders := printf "%s-viewleader" $name -}}
{{- range lookup "apps/v1" "StatefulSet" $root.Release.Namespace $leaders | dig "spec" "replicas" 0 | int | until -}}
{{- if include "kvs.isReady" (list $root (printf "%s-%d" $leaders .)) }}{{ $down = "" }}{{ end -}}
{{- end -}}
{{- end -}}
{{- range $number := until (int (last .)) -}}
{{- $pod := printf "%s-%s-%d" $name (index $ 1) $number -}}
{{- if not (include "kvs.isReady" (list $root $pod)) -}}
{{- $down = $pod -}}
{{- else if $down -}}
{{- fail (printf "ROLLOUT_UNSAFE: this upgrade would stop running pods of %s-%s while %s is down; nothing was changed. Repeat it when all pods are ready. If the upgrade is the repair, see \"Repair\" in docs/kubernetes.md." $name (index $ 1) $down) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/*
The start of a StatefulSet, whose spec the caller may continue. Takes (list $ VALUES COMPONENT POD),
with the text of its pod template.
*/}}
{{- define "kvs.statefulSet" -}}
{{- $root := first . -}}
{{- $own := index . 1 -}}
{{- $component := list $root (index . 2) -}}
{{- $name := printf "%s-%s" (include "kvs.name" $root) (index . 2) -}}
{{- /* An upgrade that keeps the checksum starts no update, so it is allowed while pods are down. */ -}}
{{- $checksum := last . | fromYaml | toJson | sha256sum -}}
{{- with lookup "apps/v1" "StatefulSet" $root.Release.Namespace $name -}}
{{- $isChanged := ne $checksum (dig "metadata" "annotations" "kvs/pod-checksum" "" .) -}}
{{- if and $isChanged (ne .spec.updateStrategy.type "OnDelete") -}}
{{- include "kvs.checkRollout" (list $root (last $component) (min .spec.replicas $own.replicas)) -}}
{{- end -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "kvs.metadata" $component | nindent 2 }}
  annotations:
    kvs/pod-checksum: {{ quote $checksum }}
spec:
  replicas: {{ $own.replicas }}
  serviceName: {{ $name }}
  # After all servers have stopped, each needs the others to become ready.
  podManagementPolicy: Parallel
  minReadySeconds: {{ $own.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "kvs.selector" $component | nindent 6 }}
  template:
    {{- last . | nindent 4 }}
{{- end }}
