{{- $own := .Values.viewLeaders -}}
{{- $component := list . "viewleader" -}}
{{ include "kvs.group" (list . 7400 "viewleader") }}
---
# View leaders have no volumes. A StatefulSet gives them the DNS names that their certificate has.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "kvs.metadata" $component | nindent 2 }}
spec:
  replicas: {{ $own.replicas }}
  serviceName: {{ include "kvs.name" . }}-viewleader
  podManagementPolicy: Parallel
  minReadySeconds: {{ $own.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "kvs.selector" $component | nindent 6 }}
  template:
    metadata:
      {{- include "kvs.podMetadata" (list . $own "viewleader") | nindent 6 }}
    spec:
      {{- include "kvs.pod" (list . $own "viewleader") | nindent 6 }}
      {{- include "kvs.spread" (list . $own "viewleader") | nindent 6 }}
      containers:
        - name: viewleader
          {{- include "kvs.container" (list . $own) | nindent 10 }}
          command: [kvs-viewleader]
          args:
            {{- include "kvs.daemonArgs" (list . "viewleader" 7400 7480) | nindent 12 }}
            - --view-store=kubernetes:///{{ include "kvs.name" . }}-view
            {{- include "kvs.options" $own.options | indent 12 }}
          env:
            {{- include "kvs.daemonEnv" . | nindent 12 }}
            # For `kubectl exec … kvs-client`. The key of root allows no more than that of a node.
            {{- include "kvs.clientEnv" . | nindent 12 }}
            {{- include "kvs.items" $own.env | indent 12 }}
          ports:
            - { name: kvs, containerPort: 7400 }
            - { name: http, containerPort: 7480 }
          {{- include "kvs.probes" . | nindent 10 }}
          volumeMounts:
            {{- include "kvs.volumeMounts" . | nindent 12 }}
            {{- include "kvs.items" $own.volumeMounts | indent 12 }}
      volumes:
        {{- include "kvs.volumes" (list . (list "node" "root")) | nindent 8 }}
        {{- include "kvs.items" $own.volumes | indent 8 }}
