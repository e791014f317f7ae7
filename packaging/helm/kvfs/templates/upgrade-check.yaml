{{- /*
With podManagementPolicy Parallel, the controller restarts the pods from the highest number down,
and waits only for those with higher numbers. So no ready pod may be above one that is not ready.
*/}}
{{- if and .Release.IsUpgrade (ne (toString .Values.checkUpgrade) "false") }}
{{- $missing := "" }}
{{- range until (int .Values.replicas) }}
  {{- $name := printf "%s-%d" $.Release.Name . }}
  {{- $pod := lookup "v1" "Pod" $.Release.Namespace $name }}
  {{- $isReady := false }}
  {{- range ($pod.status).conditions }}
    {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}
      {{- $isReady = true }}
    {{- end }}
  {{- end }}
  {{- if not $isReady }}
    {{- $missing = $name }}
  {{- else if $missing }}
    {{- fail (printf "%s is not ready, and an upgrade could stop %s too. Bring it back first, or set checkUpgrade=false" $missing $name) }}
  {{- end }}
{{- end }}
{{- end }}
