{{- if include "kvfs.hasServers" . }}
# Settings of the servers that both the Secret and `env` can replace.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-defaults
data:
{{- with div (((.Values.resources).requests).memory | default 0 | include "kvfs.bytes") 0x100000 }}
  # The share that a server takes of a machine with the requested memory.
  KVFS_MEMORY: {{ div . 8 | max 512 | min 8192 (div . 2) | max 64 }}MiB
{{- end }}
{{- /* An earlier chart listed these twice, and Helm 3 removes both entries in the upgrade. */}}
{{- range include "kvfs.serverEnv" . | fromYamlArray }}
{{- if hasKey ($.Values.env | default dict) .name }}
  {{ .name }}: {{ get $.Values.env .name | include "kvfs.text" | default (quote "") }}
{{- end }}
{{- end }}
{{- end }}
