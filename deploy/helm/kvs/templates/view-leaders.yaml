{{ include "kvs.group" (list . 7400 "viewleader") }}
---
# View leaders have no volumes. A StatefulSet gives them the DNS names that their certificate has.
{{ include "kvs.statefulSet" (list . .Values.viewLeaders "viewleader" (include "kvs.viewLeaderPod" .)) }}

{{- define "kvs.viewLeaderPod" -}}
{{- $own := .Values.viewLeaders -}}
metadata:
  {{- include "kvs.podMetadata" (list . $own "viewleader") | nindent 2 }}
spec:
  {{- include "kvs.pod" (list . $own "viewleader") | nindent 2 }}
  {{- include "kvs.spread" (list . $own "viewleader") | nindent 2 }}
  containers:
    - name: viewleader
      {{- include "kvs.container" (list . $own) | nindent 6 }}
      command: [kvs-viewleader]
      args:
        {{- include "kvs.daemonArgs" (list . "viewleader" 7400 7480) | nindent 8 }}
        - --view-store=kubernetes:///{{ include "kvs.name" . }}-view
        {{- include "kvs.options" $own.options | indent 8 }}
      env:
        {{- include "kvs.daemonEnv" . | nindent 8 }}
        # For `kubectl exec … kvs-client`. The key of root allows no more than that of a node.
        {{- include "kvs.clientEnv" . | nindent 8 }}
        {{- include "kvs.items" $own.env | indent 8 }}
      ports:
        - { name: kvs, containerPort: 7400 }
        - { name: http, containerPort: 7480 }
      {{- include "kvs.probes" . | nindent 6 }}
      volumeMounts:
        {{- include "kvs.volumeMounts" . | nindent 8 }}
        {{- include "kvs.items" $own.volumeMounts | indent 8 }}
  volumes:
    {{- include "kvs.volumes" (list . (list "node" "root")) | nindent 4 }}
    {{- include "kvs.items" $own.volumes | indent 4 }}
{{- end }}
