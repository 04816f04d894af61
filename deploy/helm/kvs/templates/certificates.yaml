{{- if eq .Values.tls.source "cert-manager" }}
# Not run with cert-manager. A test compares the subjects and names with those of working certificates.
{{- $name := include "kvs.name" . }}
{{- $own := .Values.tls.certManager }}
{{- if not $own.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "kvs.metadata" (list . "self-signed") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "kvs.metadata" (list . "ca") | nindent 2 }}
spec:
  secretName: {{ $name }}-ca
  isCA: true
  commonName: kvs CA
  duration: 87600h
  # With a new key, pods would refuse each other until all have new certificates.
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Never }
  issuerRef: { kind: Issuer, name: {{ $name }}-self-signed }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "kvs.metadata" (list . "ca") | nindent 2 }}
spec:
  ca: { secretName: {{ $name }}-ca }
{{- end }}
{{- $owners := concat (list "node" "root") $own.users }}
{{- if .Values.monitoring.podMonitor.enabled }}
{{- $owners = append $owners "monitor" }}
{{- end }}
{{- range $owner := uniq $owners }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $owner }}-tls
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "kvs.labels" (list $ "tls") | nindent 4 }}
spec:
  secretName: {{ include "kvs.secret" (list $ $owner) }}
  {{- if eq $owner "node" }}
  # The ids of the servers are bound to this name, and the unit gives the rights of a server.
  commonName: {{ $name }}
  subject: { organizationalUnits: [node] }
  dnsNames:
    {{- concat (include "kvs.dnsNames" $ | splitList " ") $own.dnsNames | toYaml | nindent 4 }}
  usages: [digital signature, server auth, client auth]
  {{- else }}
  commonName: {{ quote $owner }}
  subject: { organizationalUnits: [client] }
  usages: [digital signature, client auth]
  {{- end }}
  duration: {{ $own.duration }}
  renewBefore: {{ $own.renewBefore }}
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  issuerRef:
    {{- $own.issuerRef | default (dict "kind" "Issuer" "name" (printf "%s-ca" $name)) | toYaml | nindent 4 }}
{{- end }}
{{- end }}
