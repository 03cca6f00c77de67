apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ottla
spec:
  serviceName: ottla-nodes
  replicas: 3
  # A pod's ordinal is its node id.
  ordinals: {start: 1}
  # A node is ready only with a majority of the voters, so pods must not wait for each other to start.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {app.kubernetes.io/name: ottla}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ottla}
    spec:
      # After SIGTERM a node serves until the cluster can spare it, for at most safe.stop.timeout.ms.
      terminationGracePeriodSeconds: 3660
      # As process 1, a node would ignore a SIGTERM that arrives while Python starts, and run for the whole grace period.
      shareProcessNamespace: true
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: ottla}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: ottla}
      containers:
        - name: ottla
          image: ottla
          # Settings with variables are arguments: in `env` they would depend on an order that patches change.
          args:
            - server
            # The list stays the same when you scale, so no pod restarts. Further nodes have no vote.
            - --set=controller.quorum.voters=1@ottla-1.ottla-nodes.$(NAMESPACE).svc:9190,2@ottla-2.ottla-nodes.$(NAMESPACE).svc:9190,3@ottla-3.ottla-nodes.$(NAMESPACE).svc:9190
            - --set=advertised.listeners=HTTP://$(POD).ottla-nodes.$(NAMESPACE).svc:8080,GRPC://$(POD).ottla-nodes.$(NAMESPACE).svc:9090,KAFKA://$(POD).ottla-nodes.$(NAMESPACE).svc:9092,PEER://$(POD).ottla-nodes.$(NAMESPACE).svc:9190
            - --set=http.allowed.hosts=ottla.$(NAMESPACE).svc
          envFrom:
            - configMapRef: {name: ottla-settings}
            # The credentials of a bucket, for backups and tiered storage.
            - secretRef: {name: ottla-object-store, optional: true}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: OTTLA_NODE_ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            - name: OTTLA_BROKER_HOST
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          ports:
            - {name: http, containerPort: 8080}
            - {name: grpc, containerPort: 9090}
            - {name: kafka, containerPort: 9092}
            - {name: peer, containerPort: 9190}
          # A rollout continues only when this node is in sync again. It has an hour to catch up.
          startupProbe:
            httpGet: {path: /startupz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1800
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          # A node that hangs cannot handle SIGTERM, so it does not get the pod's long grace period.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          # There is no CPU limit, because throttling delays the heartbeats that keep a node's lease.
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ottla}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
