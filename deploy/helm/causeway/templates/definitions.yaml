{{- if .Values.definitions }}
{{- $definitions := .Files.Get "definitions.yaml" }}
{{- if eq (include "causeway.defaults" .) "0.3" }}
{{- $definitions = replace "#0.3 " "" $definitions }}
{{- end }}
{{ $definitions }}
{{- end }}
