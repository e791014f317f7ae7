{{- define "kvfs.selector" -}}
app.kubernetes.io/name: kvfs
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "kvfs.secret" -}}
{{ required "set existingSecret to a Secret with the key KVFS_CLUSTER_SECRET" .Values.existingSecret }}
{{- end }}

{{/* The first three pods create the cluster together. */}}
{{- define "kvfs.join" -}}
{{- range $nth := until (int (min 3 .Values.replicas)) -}}
{{ if $nth }},{{ end }}{{ $.Release.Name }}-{{ $nth }}.{{ $.Release.Name }}-servers:9002
{{- end -}}
{{- end }}

{{- define "kvfs.claim" -}}
accessModes: [ReadWriteOnce]
resources:
  requests:
    storage: {{ .size }}
{{- with .storageClass }}
storageClassName: {{ . | quote }}
{{- end }}
{{- end }}
