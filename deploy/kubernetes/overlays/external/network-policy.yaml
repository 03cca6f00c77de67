# Everybody may connect to the external listeners, which require a login. `from` can limit that to your networks.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ottla-external
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: ottla}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8081}, {port: 9091}, {port: 9093}]
