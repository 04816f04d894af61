{{/* Turns a map of options into the items of a list of arguments. */}}
{{- define "kvs.options" -}}
{{- range $name, $value := . }}
{{- if kindIs "string" $value }}
- {{ printf "--%s=%s" $name $value | quote }}
{{- else if kindIs "bool" $value }}
{{- if $value }}
- --{{ $name }}
{{- end }}
{{- else if not (kindIs "invalid" $value) }}
- --{{ $name }}={{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Continues a list with these items, if there are any. */}}
{{- define "kvs.items" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Those of the named fields that are not empty. Takes (list VALUES FIELD…). */}}
{{- define "kvs.fields" -}}
{{- range $field := rest . }}
{{- with get (first $) $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list $ VALUES COMPONENT). */}}
{{- define "kvs.podMetadata" -}}
{{- $own := index . 1 -}}
labels:
  {{- merge (include "kvs.selector" (list (first .) (last .)) | fromYaml) $own.podLabels (first .).Values.commonLabels | toYaml | nindent 2 }}
{{- with $own.podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* What the specs of all pods have. Takes (list $ VALUES ACCOUNT). */}}
{{- define "kvs.pod" -}}
{{- $root := first . -}}
serviceAccountName: {{ include "kvs.name" $root }}-{{ last . }}
automountServiceAccountToken: {{ eq (last .) "viewleader" }}
{{- /* A Service named kvs-… would set variables KVS_…, which the programs read as options. */}}
enableServiceLinks: false
securityContext:
  {{- toYaml $root.Values.podSecurityContext | nindent 2 }}
{{- with concat $root.Values.image.pullSecrets ($root.Values.global.imagePullSecrets | default list) }}
imagePullSecrets:
  {{- range . }}
  - {{ ternary (dict "name" .) . (kindIs "string" .) | toJson }}
  {{- end }}
{{- end }}
{{- include "kvs.fields" (list (index . 1) "nodeSelector" "tolerations" "priorityClassName" "initContainers" "terminationGracePeriodSeconds") }}
{{- end }}

{{/* What all containers have. Takes (list $ VALUES). */}}
{{- define "kvs.container" -}}
{{- $root := first . -}}
image: {{ include "kvs.image" $root | quote }}
imagePullPolicy: {{ $root.Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  {{- toYaml $root.Values.securityContext | nindent 2 }}
{{- include "kvs.fields" (list (last .) "resources" "envFrom") }}
{{- end }}

{{/*
Volumes for temporary files and for --certs-dir. Takes (list $ OWNERS): "node", "root", or both.
The kubelet updates the files when a Secret changes, and the programs then read them again.
*/}}
{{- define "kvs.volumes" -}}
{{- $root := first . -}}
- name: tmp
  emptyDir: {}
{{- if ne $root.Values.tls.source "none" }}
- name: certs
  projected:
    defaultMode: 288 # 0440
    sources:
      {{- range $index, $owner := last . }}
      {{- $file := ternary "node" (printf "client.%s" $owner) (eq $owner "node") }}
      - secret:
          name: {{ include "kvs.secret" (list $root $owner) }}
          items:
            {{- if eq $index 0 }}
            - { key: ca.crt, path: ca.crt }
            {{- end }}
            - { key: tls.crt, path: {{ $file }}.crt }
            - { key: tls.key, path: {{ $file }}.key }
      {{- end }}
{{- end }}
{{- end }}

{{- define "kvs.volumeMounts" -}}
- { name: tmp, mountPath: /tmp }
{{- if ne .Values.tls.source "none" }}
- { name: certs, mountPath: /certs, readOnly: true }
{{- end }}
{{- end }}

{{/* The variables of kvs-client. It also names the servers, to work without a view leader. */}}
{{- define "kvs.clientEnv" -}}
- name: KVS_LEADER
  value: {{ include "kvs.domain" (list . "viewleader") }},{{ include "kvs.host" . }}
{{- if ne .Values.tls.source "none" }}
- name: KVS_CERTS_DIR
  value: /certs
{{- end }}
{{- end }}

{{/* The variables that give a daemon its name and its failure domains. */}}
{{- define "kvs.daemonEnv" -}}
- name: POD_NAME
  valueFrom:
    fieldRef: { fieldPath: metadata.name }
- name: KVS_MACHINE
  valueFrom:
    fieldRef: { fieldPath: spec.nodeName }
{{- /* Kubernetes copies this label from the node since 1.35. Without it, the variable is empty. */}}
- name: KVS_ZONE
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['topology.kubernetes.io/zone']
{{- end }}

{{/* The arguments that both daemons have. Takes (list $ COMPONENT PORT HTTP_PORT). */}}
{{- define "kvs.daemonArgs" -}}
{{- $root := first . -}}
- --listen={{ $root.Values.listenHost }}:{{ index . 2 }}
- --advertise=$(POD_NAME).{{ include "kvs.domain" (list $root (index . 1)) }}:{{ index . 2 }}
- --http={{ $root.Values.listenHost }}:{{ last . }}
- {{ ternary "--insecure" "--certs-dir=/certs" (eq $root.Values.tls.source "none") }}
{{- end }}

{{/*
Only readiness depends on other processes, so no pod is restarted because it waits for one.
A server has an hour to open its data, and a process that runs may be silent for a minute.
*/}}
{{- define "kvs.probes" -}}
{{- $scheme := ternary "HTTP" "HTTPS" (eq .Values.tls.source "none") -}}
startupProbe:
  httpGet: { scheme: {{ $scheme }}, port: http, path: /livez }
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 1800
livenessProbe:
  httpGet: { scheme: {{ $scheme }}, port: http, path: /livez }
  periodSeconds: 10
  timeoutSeconds: 10
  failureThreshold: 6
readinessProbe:
  httpGet: { scheme: {{ $scheme }}, port: http, path: /readyz }
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 3
{{- end }}

{{/* Spreads the pods of a component. Takes (list $ VALUES COMPONENT). */}}
{{- define "kvs.spread" -}}
{{- $spread := (first .).Values.spread -}}
{{- $selector := dict "matchLabels" (include "kvs.selector" (list (first .) (last .)) | fromYaml) -}}
{{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector -}}
{{- $rule := dict "requiredDuringSchedulingIgnoredDuringExecution" (list $apart) -}}
{{- if eq $spread.nodes "preferred" -}}
{{- $rule = dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $apart)) -}}
{{- end -}}
{{- /* Nodes are no second constraint, because the scheduler ignores both for nodes without a zone. */ -}}
affinity:
  {{- mergeOverwrite (dict "podAntiAffinity" $rule) (index . 1).affinity | toYaml | nindent 2 }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" (eq $spread.zones "required") }}
    labelSelector:
      {{- toYaml $selector | nindent 6 }}
{{- end }}

{{/* The headless Service and the disruption budget of a component. Takes (list $ PORT COMPONENT). */}}
{{- define "kvs.group" -}}
{{- $component := list (first .) (last .) -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "kvs.metadata" $component | nindent 2 }}
spec:
  clusterIP: None
  # The processes must reach each other to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "kvs.selector" $component | nindent 4 }}
  ports:
    - { name: kvs, port: {{ index . 1 }}, targetPort: kvs }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "kvs.metadata" $component | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "kvs.selector" $component | nindent 6 }}
{{- end }}

{{/*
The pod of a job that runs kvs-client as root. Takes a dict: `root`, `name`, `account`, `args`, and
`with`, which has `resources` and may have `keySecret`, `env`, `envFrom`, `volumes` and `volumeMounts`.
*/}}
{{- define "kvs.clientPod" -}}
metadata:
  {{- include "kvs.podMetadata" (list .root .root.Values.jobs .name) | nindent 2 }}
spec:
  {{- include "kvs.pod" (list .root .root.Values.jobs .account) | nindent 2 }}
  {{- include "kvs.fields" (list .root.Values.jobs "affinity") | indent 2 }}
  restartPolicy: Never
  containers:
    - name: {{ .name }}
      {{- include "kvs.container" (list .root .with) | nindent 6 }}
      command: [kvs-client]
      args:
        {{- toYaml .args | nindent 8 }}
      env:
        {{- include "kvs.clientEnv" .root | nindent 8 }}
        {{- if .with.keySecret }}
        - { name: KVS_BACKUP_KEY_FILE, value: /backup-key/backup.key }
        {{- end }}
        {{- include "kvs.items" .with.env | indent 8 }}
      volumeMounts:
        {{- include "kvs.volumeMounts" .root | nindent 8 }}
        {{- if .with.keySecret }}
        - { name: backup-key, mountPath: /backup-key, readOnly: true }
        {{- end }}
        {{- include "kvs.items" .with.volumeMounts | indent 8 }}
  volumes:
    {{- include "kvs.volumes" (list .root (list "root")) | nindent 4 }}
    {{- with .with.keySecret }}
    - name: backup-key
      secret: { secretName: {{ quote . }}, defaultMode: 288 } # 0440
    {{- end }}
    {{- include "kvs.items" .with.volumes | indent 4 }}
{{- end }}
