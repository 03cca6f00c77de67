# Adds TLS, logins, and ACLs that deny by default. You create the Secrets ottla-tls and ottla-admin.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: ottla-settings
    behavior: merge
    literals:
      - OTTLA_ALLOW_INSECURE_LISTENERS=false
      - OTTLA_LISTENER_SECURITY_PROTOCOL_MAP=HTTP:SASL_SSL,GRPC:SASL_SSL,KAFKA:SASL_SSL,PEER:SSL
      - OTTLA_SSL_TRUSTSTORE_LOCATION=/etc/ottla/secrets/ca.pem
      - OTTLA_LISTENER_NAME_PEER_SSL_TRUSTSTORE_LOCATION=/etc/ottla/secrets/peer-ca.pem
      - OTTLA_AUTHORIZER_CLASS_NAME=standard
      - OTTLA_SUPER_USERS=User:admin
      - OTTLA_FIRST_ADMIN_PASSWORD_LOCATION=/etc/ottla/secrets/password
      - OTTLA_CLIENT_CONFIG=/etc/ottla/secrets/admin.toml
  - name: ottla-admin-client
    files: [admin.toml]
patches:
  - path: stateful-set.yaml
    target: {kind: StatefulSet, name: ottla}
  # Has no effect without overlays/pod-monitor.
  - path: pod-monitor.yaml
    target: {kind: PodMonitor, name: ottla}
