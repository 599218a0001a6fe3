{{- $prefix := include "causeway.prefix" . }}
{{- $clusterwide := include "causeway.clusterwide" . }}
{{- $resources := include "causeway.resources" . | fromYaml }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $prefix }}-gateway
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $clusterwide }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
rules:
  - { apiGroups: [""], resources: [services, pods, namespaces, nodes], verbs: [get, list, watch] }
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch] }
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies, servicecidrs]
    verbs: [list, watch]
  - { apiGroups: [multicluster.x-k8s.io], resources: [serviceexports], verbs: [get, list, watch] }
  - { apiGroups: [multicluster.x-k8s.io], resources: [serviceexports/status], verbs: [patch] }
  # Imported services for pods without sidecars.
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceimports]
    verbs: [get, list, watch, create, patch, delete]
  - { apiGroups: [multicluster.x-k8s.io], resources: [serviceimports/status], verbs: [patch] }
  - { apiGroups: [""], resources: [services], verbs: [create, patch, delete] }
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [create, patch, delete, deletecollection]
  {{- if .Values.openshift }}
  # OpenShift requires this for slices with pod addresses.
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices/restricted], verbs: [create] }
  {{- end }}
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles]
    resourceNames: [{{ $clusterwide }}]
    verbs: [get]
  - apiGroups: [causeway.mesh]
    resources: [{{ join ", " $resources.all }}]
    verbs: [get, list, watch]
  - apiGroups: [causeway.mesh]
    resources: {{- toYaml $resources.status | nindent 6 }}
    verbs: [patch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes, grpcroutes]
    verbs: [get, list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes/status, grpcroutes/status]
    verbs: [patch]
  {{- if (.Values.ingress).enabled }}
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses, gateways, tlsroutes, tcproutes, backendtlspolicies]
    verbs: [list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources:
      - gatewayclasses/status
      - gateways/status
      - tlsroutes/status
      - tcproutes/status
      - backendtlspolicies/status
    verbs: [patch]
  # The certificates of listeners. RBAC cannot restrict this to their type.
  - { apiGroups: [""], resources: [secrets], verbs: [list, watch] }
  # The CAs of clients and backends.
  - { apiGroups: [""], resources: [configmaps], verbs: [list, watch] }
  - { apiGroups: [""], resources: [serviceaccounts], verbs: [get, create, patch, delete] }
  - { apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, create, patch, delete] }
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, list, watch, create, patch, delete]
  {{- end }}
  {{- if or .Values.requireReferenceGrants (.Values.ingress).enabled }}
  - { apiGroups: [gateway.networking.k8s.io], resources: [referencegrants], verbs: [list, watch] }
  {{- end }}
  - { apiGroups: [""], resources: [events], verbs: [create] }
  # Replaces pods that the webhook missed, and gateways that share a node.
  - { apiGroups: [""], resources: [pods/eviction], verbs: [create] }
  - { apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create] }
  {{- if include "causeway.teamGroups" . }}
  - { apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create] }
  {{- end }}
  # The ports of admission webhooks are not captured.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    verbs: [list, watch]
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    resourceNames: [{{ $clusterwide }}]
    verbs: [get, patch]
  - { nonResourceURLs: [/openid/v1/jwks, /.well-known/openid-configuration], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $clusterwide }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $clusterwide }} }
subjects:
  - { kind: ServiceAccount, name: {{ $prefix }}-gateway, namespace: {{ .Release.Namespace }} }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $prefix }}-gateway
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      - {{ $prefix }}-webhook
      - {{ $prefix }}-state
      - {{ $prefix }}-viewer
      - {{ $prefix }}-operator
      - {{ $prefix }}-admin
      # The parts of a registry backup that exceeds one Secret.
      {{- range until 64 }}
      - {{ $prefix }}-state-a{{ . }}
      - {{ $prefix }}-state-b{{ . }}
      {{- end }}
    verbs: [update]
  # A Link refers to a Secret in this namespace that holds its invitation.
  - { apiGroups: [""], resources: [secrets], verbs: [get] }
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $prefix }}-documents, {{ $prefix }}-pin, {{ $prefix }}-services]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [serviceaccounts]
    resourceNames: [{{ $prefix }}-gateway]
    verbs: [get]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ $prefix }}-controller]
    verbs: [get, update]
  # RBAC cannot restrict create by name.
  - { apiGroups: [""], resources: [secrets, configmaps], verbs: [create] }
  - { apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $prefix }}-gateway
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $prefix }}-gateway }
subjects:
  - { kind: ServiceAccount, name: {{ $prefix }}-gateway, namespace: {{ .Release.Namespace }} }
{{- range list "viewer" "operator" "admin" }}
---
# For users: this role allows `causeway --kube-context` as {{ . }}.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $prefix }}-{{ . }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "causeway.labels" $ | nindent 4 }}
rules:
  - { apiGroups: [""], resources: [secrets], resourceNames: [{{ $prefix }}-{{ . }}], verbs: [get] }
  - { apiGroups: [""], resources: [configmaps], resourceNames: [{{ $prefix }}-pin], verbs: [get] }
  - { apiGroups: [""], resources: [pods], verbs: [get, list] }
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get, list] }
  # Only gateway pods, because an agent's ports are those of its node. kubectl needs get for
  # WebSockets and create for SPDY.
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames:
      {{- range $replica := until (int $.Values.gateway.replicas) }}
      - {{ $prefix }}-gateway-{{ $replica }}
      {{- end }}
    verbs: [get, create]
{{- end }}
---
# Extends the view, edit and admin roles to the mesh objects of a namespace. Links and attestors are
# cluster-scoped, so they are not included.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $clusterwide }}-view
  labels:
    {{- include "causeway.labels" . | nindent 4 }}
    {{- range list "view" "edit" "admin" }}
    rbac.authorization.k8s.io/aggregate-to-{{ . }}: "true"
    {{- end }}
rules:
  - apiGroups: [causeway.mesh]
    resources: [{{ join ", " $resources.namespaced }}]
    verbs: [get, list, watch]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports, serviceimports]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $clusterwide }}-edit
  labels:
    {{- include "causeway.labels" . | nindent 4 }}
    {{- range list "edit" "admin" }}
    rbac.authorization.k8s.io/aggregate-to-{{ . }}: "true"
    {{- end }}
rules:
  - apiGroups: [causeway.mesh]
    resources: [{{ join ", " $resources.namespaced }}]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports]
    verbs: [create, update, patch, delete, deletecollection]
