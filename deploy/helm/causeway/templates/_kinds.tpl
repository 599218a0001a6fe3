{{/* The resources of the CRDs, as lists: all, namespaced, and the status subresources. */}}
{{- define "causeway.resources" -}}
{{- $all := list }}
{{- $namespaced := list }}
{{- $status := list }}
{{- range .Files.Get "definitions.yaml" | splitList "\n---" }}
{{- $spec := (fromYaml .).spec }}
{{- $all = append $all $spec.names.plural }}
{{- $status = append $status (printf "%s/status" $spec.names.plural) }}
{{- if eq $spec.scope "Namespaced" }}
{{- $namespaced = append $namespaced $spec.names.plural }}
{{- end }}
{{- end }}
{{- dict "all" $all "namespaced" $namespaced "status" $status | toYaml }}
{{- end -}}
