# Adds listeners and load balancers for clients outside Kubernetes. The nodes do not start without overlays/tls.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [services.yaml, network-policy.yaml]
configMapGenerator:
  - name: ottla-settings
    behavior: merge
    literals:
      # Each load balancer needs the DNS name <its Service>.<this domain>.
      - EXTERNAL_DOMAIN=example.org
      - OTTLA_LISTENERS=HTTP://[::]:8080,HTTP_EXTERNAL://[::]:8081,GRPC://[::]:9090,GRPC_EXTERNAL://[::]:9091,KAFKA://[::]:9092,KAFKA_EXTERNAL://[::]:9093,PEER://[::]:9190
      - OTTLA_LISTENER_SECURITY_PROTOCOL_MAP=HTTP:SASL_SSL,HTTP_EXTERNAL:SASL_SSL,GRPC:SASL_SSL,GRPC_EXTERNAL:SASL_SSL,KAFKA:SASL_SSL,KAFKA_EXTERNAL:SASL_SSL,PEER:SSL
patches:
  - path: stateful-set.yaml
    target: {kind: StatefulSet, name: ottla}
