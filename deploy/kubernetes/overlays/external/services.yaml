# The only address that MessagingService and HTTP clients need, and the bootstrap address of all other clients.
apiVersion: v1
kind: Service
metadata:
  name: ottla-external
spec:
  type: LoadBalancer
  selector: {app.kubernetes.io/name: ottla}
  ports: [{name: http, port: 8081}, {name: grpc, port: 9091}, {name: kafka, port: 9093}]
---
# Kafka clients and the SDK connect to each node, also while it is not ready: a node that waits to stop still leads
# partitions. Add a Service for each further node.
apiVersion: v1
kind: Service
metadata:
  name: ottla-1
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: ottla-1}
  ports: [{name: http, port: 8081}, {name: grpc, port: 9091}, {name: kafka, port: 9093}]
---
apiVersion: v1
kind: Service
metadata:
  name: ottla-2
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: ottla-2}
  ports: [{name: http, port: 8081}, {name: grpc, port: 9091}, {name: kafka, port: 9093}]
---
apiVersion: v1
kind: Service
metadata:
  name: ottla-3
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: ottla-3}
  ports: [{name: http, port: 8081}, {name: grpc, port: 9091}, {name: kafka, port: 9093}]
