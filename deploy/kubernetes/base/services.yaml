# Gives each pod a DNS name.
apiVersion: v1
kind: Service
metadata:
  name: ottla-nodes
spec:
  clusterIP: None
  # The other nodes must reach a node that catches up, and one that waits to stop.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ottla}
  ports:
    - {name: peer, port: 9190}
---
# The bootstrap address for clients. It leads to ready pods only.
apiVersion: v1
kind: Service
metadata:
  name: ottla
spec:
  selector: {app.kubernetes.io/name: ottla}
  ports:
    - {name: http, port: 8080}
    - {name: grpc, port: 9090}
    - {name: kafka, port: 9092}
