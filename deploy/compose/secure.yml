# Gives the cluster of docker-compose.yml TLS, logins, ACLs that deny by default, and an audit log
# (docs/operations/security.md). Put these lines into a file .env beside docker-compose.yml, and run
# `docker compose up --build -d --wait`:
#   COMPOSE_PATH_SEPARATOR=:
#   COMPOSE_FILE=docker-compose.yml:deploy/compose/secure.yml
# Once a node has run with this file, it refuses to start without it.
# The first start creates the certificates and an admin with a random password, and writes the admin's client
# configurations to ./ottla-clients, or to the folder in OTTLA_CLIENTS. `docker compose logs users` shows how to connect.

x-setup: &setup
  image: ottla
  pull_policy: never
  user: root
  entrypoint: [python, -m, ottla.local.compose_secrets]
  healthcheck: {disable: true}
  environment:
    PUBLISHED_HOST: ${OTTLA_HOST:-127.0.0.1}
    CLIENTS: ${OTTLA_CLIENTS:-./ottla-clients}

x-secure-node: &secure-node
  depends_on:
    certs: {condition: service_completed_successfully}
  environment:
    OTTLA_ALLOW_INSECURE_LISTENERS: "false"
    OTTLA_LISTENER_SECURITY_PROTOCOL_MAP: HTTP:SASL_SSL,HTTP_HOST:SASL_SSL,GRPC:SASL_SSL,GRPC_HOST:SASL_SSL,KAFKA:SASL_SSL,KAFKA_HOST:SASL_SSL,PEER:SSL
    OTTLA_SSL_KEYSTORE_LOCATION: /etc/ottla/secrets/node.pem
    OTTLA_SSL_TRUSTSTORE_LOCATION: /etc/ottla/secrets/ca.pem
    OTTLA_LISTENER_NAME_PEER_SSL_KEYSTORE_LOCATION: /etc/ottla/secrets/peer.pem
    OTTLA_LISTENER_NAME_PEER_SSL_TRUSTSTORE_LOCATION: /etc/ottla/secrets/peer-ca.pem
    OTTLA_AUTHORIZER_CLASS_NAME: standard
    OTTLA_SUPER_USERS: User:admin
    OTTLA_FIRST_ADMIN_PASSWORD_LOCATION: /etc/ottla/secrets/admin.password
    # For commands in the container: docker compose exec node1 ottla topics list
    OTTLA_CLIENT_CONFIG: /etc/ottla/secrets/admin.toml

services:
  # Runs before the nodes. Only this service and `users` can read the keys of the CAs.
  certs:
    <<: *setup
    command: [create]
    network_mode: none
    volumes:
      - authority:/secrets/authority
      - secrets1:/secrets/node1
      - secrets2:/secrets/node2
      - secrets3:/secrets/node3
      - secrets4:/secrets/node4
      - secrets5:/secrets/node5
      - prometheus-login:/secrets/prometheus
      - ${OTTLA_CLIENTS:-./ottla-clients}:/secrets/clients
      # The owner of this file becomes the owner of the client configurations.
      - ./docker-compose.yml:/secrets/owner:ro
  node1:
    <<: *secure-node
    volumes: ["secrets1:/etc/ottla/secrets:ro"]
  node2:
    <<: *secure-node
    volumes: ["secrets2:/etc/ottla/secrets:ro"]
  node3:
    <<: *secure-node
    volumes: ["secrets3:/etc/ottla/secrets:ro"]
  node4:
    <<: *secure-node
    volumes: ["secrets4:/etc/ottla/secrets:ro"]
  node5:
    <<: *secure-node
    volumes: ["secrets5:/etc/ottla/secrets:ro"]
  # Runs after the nodes: creates the user for Prometheus, and prints the commands to connect. Then it stays idle,
  # because `docker compose up --wait` fails if a service exits that no other service depends on.
  users:
    <<: *setup
    init: true
    entrypoint: [sh, -c, python -m ottla.local.compose_secrets users && touch /run/done && exec sleep infinity]
    healthcheck: {test: [CMD, test, -e, /run/done], interval: 4s, start_period: 5m}
    depends_on:
      node1: {condition: service_healthy}
      node2: {condition: service_healthy}
      node3: {condition: service_healthy}
    volumes: ["authority:/secrets/authority"]

# Replaces the configuration of Prometheus, if deploy/compose/monitoring.yml comes before this file.
secrets:
  prometheus-config:
    file: ./deploy/monitoring/prometheus.secure.yml

volumes:
  authority:
  secrets1:
  secrets2:
  secrets3:
  secrets4:
  secrets5:
  prometheus-login:
