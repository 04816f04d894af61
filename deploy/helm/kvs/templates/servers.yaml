{{- $own := .Values.servers -}}
{{- $component := list . "server" -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kvs.metadata" $component | nindent 2 }}
automountServiceAccountToken: false
---
{{ include "kvs.group" (list . 7411 "server") }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "kvs.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "kvs.labels" $component | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- include "kvs.fields" (list .Values.service "loadBalancerClass" "loadBalancerSourceRanges") | indent 2 }}
  selector:
    {{- include "kvs.selector" $component | nindent 4 }}
  # A server answers both APIs on one port. These are the default ports of their clients.
  ports:
    - { name: kvs, port: 7400, targetPort: kvs }
    - { name: etcd, port: 2379, targetPort: kvs }
---
{{ include "kvs.statefulSet" (list . $own "server" (include "kvs.serverPod" .)) }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $own.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $own.storage.size | quote }}

{{- define "kvs.serverPod" -}}
{{- $own := .Values.servers -}}
metadata:
  {{- include "kvs.podMetadata" (list . $own "server") | nindent 2 }}
spec:
  {{- include "kvs.pod" (list . $own "server") | nindent 2 }}
  {{- include "kvs.spread" (list . $own "server") | nindent 2 }}
  containers:
    - name: server
      {{- include "kvs.container" (list . $own) | nindent 6 }}
      command: [kvs-server]
      args:
        {{- include "kvs.daemonArgs" (list . "server" 7411 7481) | nindent 8 }}
        - --leader={{ include "kvs.domain" (list . "viewleader") }}
        # The root of a volume may have other files, and belongs to another user.
        - --data-dir=/data/kvs
        {{- include "kvs.options" $own.options | indent 8 }}
      env:
        {{- include "kvs.daemonEnv" . | nindent 8 }}
        {{- include "kvs.items" $own.env | indent 8 }}
      ports:
        - { name: kvs, containerPort: 7411 }
        - { name: http, containerPort: 7481 }
      {{- include "kvs.probes" . | nindent 6 }}
      volumeMounts:
        - { name: data, mountPath: /data }
        {{- include "kvs.volumeMounts" . | nindent 8 }}
        {{- include "kvs.items" $own.volumeMounts | indent 8 }}
  volumes:
    {{- include "kvs.volumes" (list . (list "node")) | nindent 4 }}
    {{- include "kvs.items" $own.volumes | indent 4 }}
{{- end }}
