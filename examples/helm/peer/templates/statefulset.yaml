apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: peer
      app.kubernetes.io/instance: {{ .Release.Name }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: peer
        app.kubernetes.io/instance: {{ .Release.Name }}
      annotations:
        # A peer reads cluster.toml only at startup, so a change must restart the pods.
        checksum/config: {{ include (print .Template.BasePath "/configmap.yaml") . | sha256sum }}
    spec:
      {{- if .Values.hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      automountServiceAccountToken: false
      # With service links, a Service named peer-secret-… would add environment variables that the peer mistakes for secrets.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 7420
        runAsGroup: 7420
        fsGroup: 7420
        # The default policy would make private files in the data directory group-writable at every mount.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/instance: {{ .Release.Name }}
      containers:
        - name: peer
          image: {{ required "Set `image` to an image that you built with scripts/release/build-packages." .Values.image | quote }}
          args: [start, --config, /etc/peer/config/cluster.toml]
          env:
            - name: PEER_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # The volume's top directory is owned by root, so the peer creates a private subdirectory.
            - name: PEER_DATA_DIR
              value: /var/lib/peer/data
          {{- with .Values.passwordSecret }}
          envFrom:
            - secretRef: { name: {{ . | quote }} }
          {{- end }}
          ports:
            - { name: peer, containerPort: 7420, protocol: UDP }
            - { name: peer-tcp, containerPort: 7420, protocol: TCP }
            - { name: https, containerPort: 7422 }
          readinessProbe:
            httpGet: { path: /v1/ready, port: https, scheme: HTTPS }
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /v1/health, port: https, scheme: HTTPS }
            initialDelaySeconds: 30
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/peer }
            - { name: config, mountPath: /etc/peer/config, readOnly: true }
            # A pod sees only its own key, so that revoking that key shuts the pod out.
            - { name: key, mountPath: /etc/peer/peer.key, subPathExpr: $(PEER_NAME).key, readOnly: true }
      volumes:
        - name: config
          configMap: { name: {{ .Release.Name }} }
        - name: key
          secret:
            secretName: {{ .Values.keySecret | quote }}
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
