apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ottla
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: ottla}
  policyTypes: [Ingress]
  ingress:
    # The peer port is only for the other nodes.
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: ottla}
      ports: [{port: 9190}]
    # Clients and Prometheus run in this namespace, or in one with the label.
    - from:
        - podSelector: {}
        - namespaceSelector:
            matchLabels: {ottla-client: "true"}
      ports: [{port: 8080}, {port: 9090}, {port: 9092}]
