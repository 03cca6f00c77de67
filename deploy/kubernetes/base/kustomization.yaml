apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [stateful-set.yaml, services.yaml, disruption-budget.yaml, network-policy.yaml]
labels:
  - pairs: {app.kubernetes.io/name: ottla}
# The settings that are the same in all pods. The ConfigMap's name gets a hash, so a change starts a rollout.
configMapGenerator:
  - name: ottla-settings
    literals:
      - OTTLA_LISTENERS=HTTP://[::]:8080,GRPC://[::]:9090,KAFKA://[::]:9092,PEER://[::]:9190
      # No encryption and no authentication: only the NetworkPolicy protects the nodes. See overlays/tls.
      - OTTLA_ALLOW_INSECURE_LISTENERS=true
      # The root of a volume belongs to root, and may contain lost+found.
      - OTTLA_LOG_DIR=/var/lib/ottla/data
      - OTTLA_DEFAULT_REPLICATION_FACTOR=3
      - OTTLA_MIN_INSYNC_REPLICAS=2
      # Keep it at least 30 s below terminationGracePeriodSeconds, because the stop itself takes time.
      - OTTLA_SAFE_STOP_TIMEOUT_MS=3600000
