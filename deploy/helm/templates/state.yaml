# The pods fill the Secret and the ConfigMap, and restore them after a forced upgrade.
# Both stay after `helm uninstall`, as the volumes do.
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "raftkv.generatedSecret" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "raftkv.labels" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
{{- $names := list }}
{{- range splitList " " (include "raftkv.groups" .) }}
{{- $group := set (omit $) "group" . }}
{{- $names = append $names (include "raftkv.name" $group) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "raftkv.metadata" $group | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "raftkv.metadata" . | nindent 2 }}
  annotations: {{ toJson .Values.serviceAccountAnnotations }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "raftkv.metadata" . | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ include "raftkv.generatedSecret" . | quote }}], verbs: [get, patch]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: {{ toJson $names }}, verbs: [get, patch]}
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: {{ toJson $names }}, verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "raftkv.metadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "raftkv.release" . | quote }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "raftkv.release" . | quote }}, namespace: {{ .Release.Namespace | quote }}}
