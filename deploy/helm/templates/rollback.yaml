{{- /* A rollback renders nothing, so "raftkv.checkGroups" does not run. Helm runs this hook of the target revision instead. */}}
{{- $name := include "raftkv.release" . }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-rollback
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "raftkv.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      # The Services must not select this pod.
      labels: {{ toJson .Values.labels }}
    spec:
      {{- include "raftkv.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: check
          {{- include "raftkv.container" . | nindent 10 }}
          resources:
            limits: {cpu: 100m, memory: 64Mi}
          env:
            - name: CLUSTER_GROUPS
              valueFrom: {configMapKeyRef: {name: {{ $name | quote }}, key: groups, optional: true}}
          command:
            - sh
            - -c
            - |
              for group in $CLUSTER_GROUPS; do
                case $group in {{ include "raftkv.groups" . | replace " " "|" }}) continue ;; esac
                echo "{{ include "raftkv.droppedGroup" (set (omit $) "group" "$group") }}"
                echo "Nothing was changed. If helm status shows pending-rollback, delete the record of this attempt:"
                echo "  kubectl --namespace {{ .Release.Namespace }} delete secret --selector owner=helm,name={{ .Release.Name }},status=pending-rollback"
                exit 1
              done
