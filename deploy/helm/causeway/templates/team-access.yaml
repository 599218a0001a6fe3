{{- with include "causeway.teamGroups" . }}
{{- $prefix := include "causeway.prefix" $ }}
# This only lets the CLI reach the controllers. They issue a credential for a namespace in exchange
# for a token of one of its service accounts.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $prefix }}-team
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "causeway.labels" $ | nindent 4 }}
rules:
  - { apiGroups: [""], resources: [services], verbs: [list] }
  - apiGroups: [""]
    resources: [services/proxy]
    resourceNames: ["https:{{ $prefix }}-controller:443"]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $prefix }}-team
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "causeway.labels" $ | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $prefix }}-team }
subjects:
  {{- range fromJsonArray . }}
  - { apiGroup: rbac.authorization.k8s.io, kind: Group, name: {{ quote . }} }
  {{- end }}
{{- end }}
