{{- with .Values.injector.locked }}
# The API server applies this itself, so it also holds while no controller responds.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ include "causeway.clusterwide" $ }}
  labels: {{- include "causeway.labels" $ | nindent 4 }}
spec:
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods] }
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, {{ $.Release.Namespace }}]
        - { key: causeway.mesh/inject, operator: In, values: [enabled] }
  validations:
    {{- range . }}
    {{- if eq . "inject" }}
    - expression: >-
        object.metadata.?annotations['causeway.mesh/inject'].orValue('') != 'disabled'
        && !object.spec.?hostNetwork.orValue(false)
        && object.spec.?initContainers.orValue([]).exists(one, one.name == 'causeway')
        || object.metadata.?labels['causeway.mesh/sidecar'].orValue('') == 'ingress'
        && object.spec.containers.all(one, one.image == '{{ include "causeway.image" $ }}')
      message: >-
        the platform requires a sidecar in this namespace: remove causeway.mesh/inject=disabled and
        hostNetwork
    {{- else }}
    - expression: "!object.metadata.?annotations['causeway.mesh/{{ . }}'].hasValue()"
      message: "the platform has locked the annotation causeway.mesh/{{ . }}: remove it"
    {{- end }}
    {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ include "causeway.clusterwide" $ }}
  labels: {{- include "causeway.labels" $ | nindent 4 }}
spec:
  policyName: {{ include "causeway.clusterwide" $ }}
  validationActions: [Deny]
{{- end }}
