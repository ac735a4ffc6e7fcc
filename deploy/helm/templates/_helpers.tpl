{{/* The numbers of the groups, with spaces between them. In the templates below, .group is one of them; without it, 1. */}}
{{- define "raftkv.groups" -}}
{{- $removed := toStrings (.Values.removedGroups | default list) }}
{{- $groups := list }}
{{- range splitList " " (seq (.Values.groups | default 1 | int)) }}
{{- if not (has . $removed) }}
{{- $groups = append $groups . }}
{{- end }}
{{- end }}
{{- join " " $groups }}
{{- end }}

{{/* Ends the names of a group. Group 1 has none, so its objects do not change when a second group comes. */}}
{{- define "raftkv.suffix" -}}
{{ if ne (.group | default "1") "1" }}-group{{ .group }}{{ end }}
{{- end }}

{{- define "raftkv.name" -}}
{{ .Release.Name }}{{ include "raftkv.suffix" . }}
{{- end }}

{{/* The pods of one group. A further label would not do: group 1's selector cannot change, and would match all pods. */}}
{{- define "raftkv.selector" -}}
app.kubernetes.io/name: raftkv{{ include "raftkv.suffix" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* The pods of all groups, for a Service, which can only compare labels. */}}
{{- define "raftkv.serviceSelector" -}}
{{- if eq (include "raftkv.groups" .) "1" -}}
{{ include "raftkv.selector" . }}
{{- else -}}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}
{{- end }}

{{/* The pods of all groups. */}}
{{- define "raftkv.podSelector" -}}
matchLabels:
  {{- include "raftkv.serviceSelector" . | nindent 2 }}
{{- if ne (include "raftkv.groups" .) "1" }}
matchExpressions:
  - key: app.kubernetes.io/name
    operator: In
    values:
      {{- range splitList " " (include "raftkv.groups" .) }}
      - raftkv{{ include "raftkv.suffix" (dict "group" .) }}
      {{- end }}
{{- end }}
{{- end }}

{{- define "raftkv.labels" -}}
{{ include "raftkv.selector" . }}
{{- with .Values.labels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* All objects have the name of the release, or of their group. Only the headless Service has another one. */}}
{{- define "raftkv.metadata" -}}
name: {{ include "raftkv.name" . }}
namespace: {{ .Release.Namespace }}
labels:
  {{- include "raftkv.labels" . | nindent 2 }}
{{- end }}

{{- define "raftkv.domain" -}}
{{ .Release.Name }}-members.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The label "job" of the metrics. */}}
{{- define "raftkv.job" -}}
{{ .Release.Namespace }}/{{ .Release.Name }}
{{- end }}

{{/* A value as text. Helm reads numbers as floats, and would write large ones with an exponent. */}}
{{- define "raftkv.text" -}}
{{ kindIs "float64" . | ternary (int64 .) . }}
{{- end }}

{{/* Half of a quantity such as 1.5Gi, in bytes. */}}
{{- define "raftkv.half" -}}
{{- $text := include "raftkv.text" . }}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- mulf (regexFind "^[0-9.]+" $text) (get $units (regexFind "[A-Za-z]*$" $text)) 0.5 | int64 }}
{{- end }}

{{/* The settings of the members, as YAML. */}}
{{- define "raftkv.settings" -}}
{{- $domain := include "raftkv.domain" . }}
{{- /* A majority of nine pods has one of the first five. The list does not follow replicas, so scaling restarts no pod. */}}
{{- $join := list }}
{{- range $name := uniq (list .Release.Name (include "raftkv.name" .)) }}
{{- range untilStep 1 6 1 }}
{{- $join = append $join (printf "%s-%d.%s:8001" $name . $domain) }}
{{- end }}
{{- end }}
node.id: auto
node.data_dir: /data/member
cluster.join: {{ join "," $join }}
{{- if ne .group "1" }}
cluster.group: {{ .group }}
{{- end }}
client.host: 0.0.0.0
client.port: 6379
client.advertise: $(POD).{{ $domain }}:6379
peer.host: 0.0.0.0
peer.port: 8001
peer.advertise: $(POD).{{ $domain }}:8001
http.host: 0.0.0.0
http.port: 9001
tls.members: required
tls.member_names: "*.{{ $domain }},*.{{ $domain }}.*"
tls.clients: {{ .Values.tls.clients }}
tls.cert_file: /tls/tls.crt
tls.key_file: /tls/tls.key
tls.ca_cert_file: /tls/ca.crt
{{- end }}

{{/* Settings that the value "settings" may change. */}}
{{- define "raftkv.defaults" -}}
client.reported_role: master
tls.auth_clients: "no"
raft.stall_ms_max: 30000
backup.directory: {{ .Values.backup.url | quote }}
backup.encrypt_to: {{ .Values.backup.encryptTo | quote }}
{{- with dig "limits" "memory" "" .Values.resources }}
redis.memory_bytes_max: {{ include "raftkv.half" . | quote }}
{{- end }}
{{- end }}

{{- define "raftkv.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources:
  {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
