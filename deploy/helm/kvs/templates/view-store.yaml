# All that `kvs-viewleader --view-store kubernetes:///{{ include "kvs.name" . }}-view` needs.
{{- $name := include "kvs.name" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kvs.metadata" (list . "viewleader") | nindent 2 }}
---
# Created here and empty, because a Role cannot limit `create` to one name. An upgrade keeps the
# view, and so does `helm uninstall`, as it keeps the volumes. Replacing the Secret loses the view.
apiVersion: v1
kind: Secret
metadata:
  {{- include "kvs.metadata" (list . "view") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
type: kvs/view
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "kvs.metadata" (list . "viewleader") | nindent 2 }}
rules:
  - apiGroups: ['']
    resources: [secrets]
    resourceNames: [{{ $name }}-view]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "kvs.metadata" (list . "viewleader") | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-viewleader
subjects:
  - kind: ServiceAccount
    name: {{ $name }}-viewleader
    namespace: {{ .Release.Namespace | quote }}
