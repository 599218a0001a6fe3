{{- $prefix := include "causeway.prefix" . }}
{{- $policy := include "causeway.byProfile" (list . "Ignore" "Fail") }}
{{- $policy = .Values.injector.failurePolicy | default $policy }}
# The API server does not retry a webhook, and keeps calling the pods of a failed node for a while.
# So each webhook has four attempts. The later ones skip pods that have their sidecar.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ include "causeway.clusterwide" . }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
  {{- with .Values.injector.webhookAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
webhooks:
  {{- range $which := list "namespace" "pod" }}
  {{- range $attempt := list "try-1." "try-2." "try-3." "" }}
  - name: {{ $attempt }}{{ $which }}.inject.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: NoneOnDryRun
    reinvocationPolicy: IfNeeded
    failurePolicy: {{ if $attempt }}Ignore{{ else }}{{ $policy }}{{ end }}
    timeoutSeconds: {{ if $attempt }}3{{ else }}5{{ end }}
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
        {{- if ne $attempt "try-1." }}
        - { key: causeway.mesh/sidecar, operator: DoesNotExist }
        {{- end }}
    {{- if not $attempt }}
    # These pods never get a sidecar, so they need not wait for a controller.
    matchConditions:
      - name: not-host-network
        expression: "!has(object.spec.hostNetwork) || !object.spec.hostNetwork"
    {{- end }}
  {{- end }}
  {{- end }}
---
# Rejects invalid objects immediately. If the webhook is down, their status shows the error.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: {{ include "causeway.clusterwide" . }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
  {{- with .Values.injector.webhookAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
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
        resources: [{{ join ", " (include "causeway.resources" . | fromYaml).all }}]
  # Only warns, so it skips Kubernetes' own controllers and routes that are not the mesh's.
  - name: preview.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: 2
    clientConfig:
      service:
        name: {{ $prefix }}-controller
        namespace: {{ .Release.Namespace }}
        path: /preview
        port: 443
    rules:
      - apiGroups: [causeway.mesh]
        apiVersions: [v1]
        operations: [DELETE]
        resources: [accesspolicies, egresspolicies, exports, links, routes]
      - apiGroups: [gateway.networking.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [grpcroutes, httproutes]
      - apiGroups: [multicluster.x-k8s.io]
        apiVersions: ["*"]
        operations: [UPDATE, DELETE]
        resources: [serviceexports]
    matchConditions:
      - name: not-a-system-controller
        expression: >-
          request.userInfo.username != 'system:kube-controller-manager' &&
          !request.userInfo.username.startsWith('system:serviceaccount:kube-system:')
      - name: route-of-a-service
        expression: >-
          request.resource.group != 'gateway.networking.k8s.io' ||
          (object == null ? oldObject : object).?spec.?parentRefs.orValue([]).exists(parent,
          parent.?kind.orValue('') in ['Service', 'ServiceImport'])
  - name: namespace.validate.causeway.mesh
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: 5
    clientConfig:
      service:
        name: {{ $prefix }}-controller
        namespace: {{ .Release.Namespace }}
        path: /validate-namespace
        port: 443
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [namespaces]
    matchConditions:
      - name: sidecar-settings-changed
        expression: >-
          object.metadata.?annotations[?'causeway.mesh/config'].orValue('') != (oldObject == null
          ? '' : oldObject.metadata.?annotations[?'causeway.mesh/config'].orValue(''))
