{{- $prefix := include "causeway.prefix" . }}
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ include "causeway.clusterwide" . }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
webhooks:
  {{- range $which := list "namespace" "pod" }}
  - name: {{ $which }}.inject.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: NoneOnDryRun
    reinvocationPolicy: IfNeeded
    failurePolicy: {{ $.Values.injector.failurePolicy }}
    timeoutSeconds: 5
    # The controller sets caBundle.
    clientConfig:
      service:
        name: {{ $prefix }}-controller
        namespace: {{ $.Release.Namespace }}
        path: /inject
        port: 443
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, {{ $.Release.Namespace }}]
        - key: causeway.mesh/inject
          operator: {{ if eq $which "namespace" }}In{{ else }}NotIn{{ end }}
          values: [enabled]
    objectSelector:
      matchExpressions:
        {{- if eq $which "namespace" }}
        - { key: causeway.mesh/inject, operator: NotIn, values: [disabled] }
        {{- else }}
        - { key: causeway.mesh/inject, operator: In, values: [enabled] }
        {{- end }}
  {{- end }}
---
# Rejects invalid objects immediately. If the webhook is down, their status shows the error.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: {{ include "causeway.clusterwide" . }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
webhooks:
  - name: validate.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: 5
    clientConfig:
      service:
        name: {{ $prefix }}-controller
        namespace: {{ .Release.Namespace }}
        path: /validate
        port: 443
    rules:
      - apiGroups: [causeway.mesh]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [accesspolicies, routes, exports, links, attestors]
