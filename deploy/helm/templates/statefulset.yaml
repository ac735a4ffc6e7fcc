{{- include "raftkv.checkGroups" . }}
{{- $name := include "raftkv.release" . }}
{{- $generated := include "raftkv.generatedSecret" . }}
{{- $passwordSecret := include "raftkv.passwordSecret" . }}
{{- $tlsSecret := include "raftkv.tlsSecret" . }}
{{- range splitList " " (include "raftkv.groups" .) }}
{{- with set (omit $) "group" . }}
{{- include "raftkv.checkSettings" . }}
{{- include "raftkv.checkTrust" . }}
{{- include "raftkv.checkStorage" . }}
{{- $domain := include "raftkv.domain" . }}
{{- $settings := include "raftkv.settings" . | fromYaml }}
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
        {{- with .Values.tls.caBundle }}
        # As an annotation, a new bundle restarts the pods. So it is in force when `helm upgrade --wait` returns.
        raftkv/ca-bundle: {{ quote . }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "raftkv.pod" . | nindent 6 }}
      # So long a pod waits while the others need it.
      terminationGracePeriodSeconds: 300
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
          resources: {{ toJson .Values.resources }}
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
          env:
            - {name: SECRET, value: {{ quote $generated }}}
            {{- if ne .group "1" }}
            - {name: RAFTKV_CLUSTER_GROUP, value: {{ quote .group }}}
            {{- end }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: own, mountPath: /own, readOnly: true}
      containers:
        - name: raftkv
          {{- include "raftkv.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          args: [kubernetes, start]
          {{- with .Values.backup.existingSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: SECRET, value: {{ quote $generated }}}
            # A restore keeps copies of the archive's files there.
            - {name: TMPDIR, value: /data}
            - name: RAFTKV_CLIENT_REQUIREPASS
              valueFrom: {secretKeyRef: {name: {{ quote $passwordSecret }}, key: password}}
            {{- range $key, $value := $settings }}
            - name: RAFTKV_{{ $key | replace "." "_" | upper }}
              value: {{ include "raftkv.text" $value | quote }}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: redis, containerPort: 6379}
            - {name: peer, containerPort: 8001}
            - {name: http, containerPort: 9001}
          # A member answers nothing during a long command, so both probes fail only after raft.stall_ms_max.
          # /livez passes for as long as a script makes progress.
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
            {{- if .Values.tls.caBundle }}
            - {name: ca-bundle, mountPath: /ca-bundle, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: own
          secret: {secretName: {{ quote $generated }}, defaultMode: 288}  # 0440
        - name: tls
          secret: {secretName: {{ quote $tlsSecret }}, defaultMode: 288}
        {{- if .Values.tls.caBundle }}
        - name: ca-bundle
          downwardAPI:
            items: [{path: ca.crt, fieldRef: {fieldPath: "metadata.annotations['raftkv/ca-bundle']"}}]
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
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
