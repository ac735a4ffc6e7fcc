# The pods fill the Secret and the ConfigMap. Both stay after `helm uninstall`, as the volumes do.
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "raftkv.metadata" . | nindent 2 }}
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
  - {apiGroups: [""], resources: [secrets, configmaps], resourceNames: [{{ join ", " $names }}], verbs: [get, patch]}
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ join ", " $names }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "raftkv.metadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }}, namespace: {{ .Release.Namespace }}}
