{{- $job := include "raftkv.job" . }}
{{- if or .Values.metrics .Values.alerts }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "raftkv.metadata" . | nindent 2 }}
spec:
  selector:
    {{- include "raftkv.podSelector" . | nindent 4 }}
  podMetricsEndpoints:
    - port: http
      relabelings:
        - {targetLabel: job, replacement: {{ $job }}}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.alerts }}
{{- /* Each release has the same alerts, for its own metrics. */}}
{{- $own := printf "{job=%q}" $job }}
{{- $alerts := .Files.Get "alerts.yml" | fromYaml }}
{{- range (first $alerts.groups).rules }}
{{- $_ := set . "expr" (regexReplaceAll `\braftkv_\w+` (.expr | replace `{job="raftkv"}` $own) (printf "${0}%s" $own) | replace "}{" ",") }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "raftkv.metadata" . | nindent 2 }}
spec:
  {{- toYaml $alerts | nindent 2 }}
{{- end }}
