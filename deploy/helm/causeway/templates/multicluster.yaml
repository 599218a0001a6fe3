{{- if .Values.multiclusterDefinitions }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: serviceexports.multicluster.x-k8s.io
  labels: {{- include "causeway.labels" . | nindent 4 }}
  annotations:
    api-approved.kubernetes.io: https://github.com/kubernetes/enhancements/pull/1748
    helm.sh/resource-policy: keep
spec:
  group: multicluster.x-k8s.io
  scope: Namespaced
  names:
    kind: ServiceExport
    listKind: ServiceExportList
    plural: serviceexports
    singular: serviceexport
    shortNames: [svcex]
  versions:
    {{- range $version := list "v1alpha1" "v1beta1" }}
    - name: {{ $version }}
      served: true
      storage: {{ eq $version "v1beta1" }}
      subresources: { status: {} }
      additionalPrinterColumns:
        - { name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status' }
        - name: Conflict
          type: string
          jsonPath: '.status.conditions[?(@.type=="Conflict")].status'
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          description: Exports the Service of the same name to all clusters of the cluster set.
          type: object
          properties:
            apiVersion: { type: string }
            kind: { type: string }
            metadata: { type: object }
            spec:
              type: object
              properties:
                exportedLabels:
                  type: object
                  additionalProperties: { type: string }
                  description: Labels of the ServiceImport in each cluster.
                exportedAnnotations:
                  type: object
                  additionalProperties: { type: string }
                  description: Annotations of the ServiceImport in each cluster.
            status:
              type: object
              properties:
                conditions: {{- include "causeway.conditions" $ | nindent 18 }}
    {{- end }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: serviceimports.multicluster.x-k8s.io
  labels: {{- include "causeway.labels" . | nindent 4 }}
  annotations:
    api-approved.kubernetes.io: https://github.com/kubernetes/enhancements/pull/1748
    helm.sh/resource-policy: keep
spec:
  group: multicluster.x-k8s.io
  scope: Namespaced
  names:
    kind: ServiceImport
    listKind: ServiceImportList
    plural: serviceimports
    singular: serviceimport
    shortNames: [svcim]
  versions:
    {{- range $version := list "v1alpha1" "v1beta1" }}
    - name: {{ $version }}
      served: true
      storage: {{ eq $version "v1beta1" }}
      subresources: { status: {} }
      additionalPrinterColumns:
        - { name: Type, type: string, jsonPath: .spec.type }
        - { name: IP, type: string, jsonPath: .spec.ips }
        - { name: Clusters, type: string, jsonPath: '.status.clusters[*].cluster' }
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          description: A service of the cluster set. Created by the controller.
          type: object
          properties:
            apiVersion: { type: string }
            kind: { type: string }
            metadata: { type: object }
            spec:
              type: object
              required: [type, ports]
              properties:
                type: { type: string, enum: [ClusterSetIP, Headless] }
                ips: { type: array, maxItems: 2, items: { type: string } }
                ipFamilies: { type: array, maxItems: 2, items: { type: string } }
                ports:
                  type: array
                  x-kubernetes-list-type: atomic
                  items:
                    type: object
                    required: [port]
                    properties:
                      name: { type: string }
                      protocol: { type: string }
                      appProtocol: { type: string }
                      port: { type: integer, format: int32 }
                sessionAffinity: { type: string }
                sessionAffinityConfig: { type: object, x-kubernetes-preserve-unknown-fields: true }
                internalTrafficPolicy: { type: string }
                trafficDistribution: { type: string }
            status:
              type: object
              properties:
                endpointSliceObjects: { type: string, enum: [Present, Absent] }
                clusters:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [cluster]
                  items:
                    type: object
                    required: [cluster]
                    properties: { cluster: { type: string } }
                conditions: {{- include "causeway.conditions" $ | nindent 18 }}
    {{- end }}
{{- end }}
{{- define "causeway.conditions" }}
type: array
x-kubernetes-list-type: map
x-kubernetes-list-map-keys: [type]
items:
  type: object
  required: [type, status, reason, message, lastTransitionTime]
  properties:
    type: { type: string }
    status: { type: string, enum: ["True", "False", Unknown] }
    reason: { type: string }
    message: { type: string }
    lastTransitionTime: { type: string, format: date-time }
    observedGeneration: { type: integer, format: int64 }
{{- end }}
