# Limits evictions, such as those of a drain. A rollout ignores it; there, the nodes themselves wait for each other.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ottla
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: ottla}
