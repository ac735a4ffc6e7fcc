{{- $groups := splitList " " (include "raftkv.groups" .) }}
{{- /* Group 1's leader notes the cluster's groups in its ConfigMap. `helm template` cannot read it. */}}
{{- range lookup "v1" "ConfigMap" .Release.Namespace .Release.Name | dig "data" "groups" "1" | splitList " " }}
{{- if not (has . $groups) }}
{{- fail (printf "groups: the cluster has group %s, and its keys would be out of reach. First move them away, and run: kubectl exec %s-1 -- raftkv group remove %s --at localhost:6379" . $.Release.Name .) }}
{{- end }}
{{- end }}
{{- range $groups }}
{{- with set (omit $) "group" . }}
{{- $name := .Release.Name }}
{{- $domain := include "raftkv.domain" . }}
{{- $settings := include "raftkv.settings" . | fromYaml }}
{{- range $key, $value := .Values.settings }}
{{- if or (hasKey $settings $key) (has $key (list "client.requirepass" "cluster.group" "cluster.members" "cluster.rebuild")) }}
{{- fail (printf "settings: the chart sets %s itself. See values.yaml for the value that changes it, if any" $key) }}
{{- end }}
{{- end }}
{{- $settings = mergeOverwrite (include "raftkv.defaults" . | fromYaml) .Values.settings $settings }}
{{- $stall := div (get $settings "raft.stall_ms_max" | int64) 1000 | add1 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "raftkv.metadata" . | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-members
  # A lone first pod never gets ready.
  podManagementPolicy: Parallel
  ordinals: {start: 1}
  selector:
    matchLabels:
      {{- include "raftkv.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "raftkv.labels" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: raftkv
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      # So long a pod waits while the others need it.
      terminationGracePeriodSeconds: 300
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- if .Values.onePodPerNode }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "raftkv.selector" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "raftkv.selector" . | nindent 14 }}
      initContainers:
        - name: secrets
          {{- include "raftkv.container" . | nindent 10 }}
          args:
            - kubernetes
            - secrets
            - /own
            {{- if not .Values.existingSecret }}
            - --password
            {{- end }}
            {{- if not .Values.tls.existingSecret }}
            {{- $service := printf "%s.%s" $name .Release.Namespace }}
            - --certificate=*.{{ $domain }},{{ $name }},{{ $service }},{{ $service }}.svc,{{ $service }}.svc.cluster.local,localhost
            {{- end }}
          {{- if ne .group "1" }}
          env:
            - {name: SECRET, value: {{ $name | quote }}}
          {{- end }}
          volumeMounts:
            - {name: own, mountPath: /own, readOnly: true}
      containers:
        - name: raftkv
          {{- include "raftkv.container" . | nindent 10 }}
          args: [kubernetes, start]
          {{- with .Values.backup.existingSecret }}
          envFrom:
            - secretRef: {name: {{ . }}}
          {{- end }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # A restore keeps copies of the archive's files there.
            - {name: TMPDIR, value: /data}
            - name: RAFTKV_CLIENT_REQUIREPASS
              valueFrom: {secretKeyRef: {name: {{ .Values.existingSecret | default $name }}, key: password}}
            {{- range $key, $value := $settings }}
            - name: RAFTKV_{{ $key | replace "." "_" | upper }}
              value: {{ include "raftkv.text" $value | quote }}
            {{- end }}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: peer, containerPort: 8001}
            - {name: http, containerPort: 9001}
          # A member answers nothing during a long script. Both probes fail only after raft.stall_ms_max.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: {{ div $stall 3 | add1 }}
            failureThreshold: 3
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: {{ div $stall 10 | add 4 }}
            terminationGracePeriodSeconds: 30
          lifecycle:
            preStop:
              exec: {command: [raftkv, kubernetes, stop]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /tls, readOnly: true}
      volumes:
        - name: own
          secret: {secretName: {{ $name }}, defaultMode: 288}  # 0440
        - name: tls
          secret: {secretName: {{ .Values.tls.existingSecret | default $name }}, defaultMode: 288}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ include "raftkv.text" .Values.storage.size | quote }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "raftkv.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "raftkv.selector" . | nindent 6 }}
{{- end }}
{{- end }}
