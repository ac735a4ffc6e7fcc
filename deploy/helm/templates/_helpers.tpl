{{/* After `helm upgrade --reuse-values`, values that the previous chart lacked are nil, whatever values.yaml says. */}}

{{- define "raftkv.release" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{/* The Secret that the pods fill. It has another name if the user's own Secret has the release's. */}}
{{- define "raftkv.generatedSecret" -}}
{{- $name := include "raftkv.release" . }}
{{- $live := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $isOurs := eq (dig "metadata" "labels" "app.kubernetes.io/name" "" $live) "raftkv" }}
{{- $isTaken := and (has $name (list .Values.existingSecret .Values.tls.existingSecret .Values.backup.existingSecret)) (not $isOurs) }}
{{- $other := printf "%s-generated" $name }}
{{- $wasTaken := eq (lookup "v1" "Secret" .Release.Namespace $other | dig "metadata" "labels" "app.kubernetes.io/instance" "") $name }}
{{- if or $isTaken $wasTaken }}{{ $other }}{{ else }}{{ $name }}{{ end }}
{{- end }}

{{- define "raftkv.passwordSecret" -}}
{{ .Values.existingSecret | default (include "raftkv.generatedSecret" .) }}
{{- end }}

{{- define "raftkv.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (include "raftkv.generatedSecret" .) }}
{{- end }}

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
{{ include "raftkv.release" . }}{{ include "raftkv.suffix" . }}
{{- end }}

{{/* The pods of one group. A further label would not do: group 1's selector cannot change, and would match all pods. */}}
{{- define "raftkv.selector" -}}
app.kubernetes.io/name: raftkv{{ include "raftkv.suffix" . }}
app.kubernetes.io/instance: {{ include "raftkv.release" . | quote }}
{{- end }}

{{/* The pods of all groups, for a Service, which can only compare labels. */}}
{{- define "raftkv.serviceSelector" -}}
{{- if eq (include "raftkv.groups" .) "1" -}}
{{ include "raftkv.selector" . }}
{{- else -}}
app.kubernetes.io/instance: {{ include "raftkv.release" . | quote }}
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

{{/* For an object with the name of the release, or of its group. */}}
{{- define "raftkv.metadata" -}}
name: {{ include "raftkv.name" . | quote }}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "raftkv.labels" . | nindent 2 }}
{{- end }}

{{- define "raftkv.domain" -}}
{{ include "raftkv.release" . }}-members.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The label "job" of the metrics. */}}
{{- define "raftkv.job" -}}
{{ .Release.Namespace }}/{{ include "raftkv.release" . }}
{{- end }}

{{/* A value as text. Helm reads numbers as floats, and would write large ones with an exponent. */}}
{{- define "raftkv.text" -}}
{{ kindIs "float64" . | ternary (int64 .) . }}
{{- end }}

{{/* A quantity such as 1.5Gi, in bytes. */}}
{{- define "raftkv.bytes" -}}
{{- $text := include "raftkv.text" . }}
{{- $units := dict "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- mulf (regexFind "^[0-9.]+" $text) (get $units (regexFind "[A-Za-z]*$" $text)) | int64 }}
{{- end }}

{{/* The settings of the members, as YAML. */}}
{{- define "raftkv.settings" -}}
{{- $domain := include "raftkv.domain" . }}
{{- /* A majority of nine pods has one of the first five. The list does not follow replicas, so scaling restarts no pod. */}}
{{- $join := list }}
{{- range $name := uniq (list (include "raftkv.release" .) (include "raftkv.name" .)) }}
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
client.host: "*"
client.port: 6379
client.advertise: $(POD).{{ $domain }}:6379
peer.host: "*"
peer.port: 8001
peer.advertise: $(POD).{{ $domain }}:8001
http.host: "*"
http.port: 9001
{{- with .Values.extensions }}
redis.extensions: {{ join "," . | quote }}
{{- end }}
tls.members: required
tls.member_names: "*.{{ $domain }},*.{{ $domain }}.*"
tls.clients: {{ .Values.tls.clients }}
tls.cert_file: /tls/tls.crt
tls.key_file: /tls/tls.key
tls.ca_cert_file: {{ if .Values.tls.caBundle }}/ca-bundle{{ else }}/tls{{ end }}/ca.crt
{{- if .Values.holdUpgrade }}
cluster.upgrade: manual
{{- end }}
{{- end }}

{{/* Settings that the value "settings" may change. */}}
{{- define "raftkv.defaults" -}}
client.reported_role: master
tls.auth_clients: "no"
raft.stall_ms_max: 30000
backup.directory: {{ .Values.backup.url | quote }}
backup.encrypt_to: {{ .Values.backup.encryptTo | quote }}
{{- with dig "limits" "memory" "" .Values.resources }}
{{- if include "raftkv.needsMaxmemory" $ }}
redis.memory_bytes_max: {{ div (include "raftkv.bytes" .) 2 | quote }}
{{- else }}
redis.memory_percent_max: 50
{{- end }}
{{- end }}
{{- end }}

{{/* Only maxmemory evicts. An installation that has it keeps it, because CONFIG SET may have given it a policy. */}}
{{- define "raftkv.needsMaxmemory" -}}
{{- $name := include "raftkv.release" . }}
{{- /* While the volumes are expanded, the pods have no StatefulSet. */}}
{{- $live := or (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) (lookup "v1" "Pod" .Release.Namespace (print $name "-1")) }}
{{- $hasIt := ternary (contains "RAFTKV_REDIS_MEMORY_BYTES_MAX" (toJson $live.spec)) .Release.IsUpgrade (not (empty $live)) }}
{{- $evicts := ne (get (.Values.settings | default dict) "redis.eviction_policy" | default "noeviction") "noeviction" }}
{{- if or $hasIt $evicts }}yes{{ end }}
{{- end }}

{{/* What the members' pods share with the pod of the rollback hook. */}}
{{- define "raftkv.pod" -}}
serviceAccountName: {{ include "raftkv.release" . | quote }}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- $user := include "raftkv.text" (.Values.userId | default 999) }}
  {{- if ne $user "auto" }}
  runAsUser: {{ $user }}
  runAsGroup: {{ $user }}
  fsGroup: {{ $user }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "raftkv.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
