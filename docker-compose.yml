# A cluster of three nodes, which needs no configuration. Bootstrap addresses:
#                       on this machine                                   in the compose network
#   SDK and commands    127.0.0.1:19091,127.0.0.1:19092,127.0.0.1:19093   ottla:9090
#   Kafka clients       127.0.0.1:19291,127.0.0.1:19292,127.0.0.1:19293   ottla:9092
#   Web console         http://127.0.0.1:19391 (also 19392 and 19393)
# Kafka's tutorials and Spring expect localhost:9092. For that, put OTTLA_KAFKA_PORT=9092 into a file .env.
# For clients on other machines, set this machine's address in the environment or in a file .env:
#   OTTLA_HOST=192.168.1.5 docker compose up -d
# This file has no authentication: every client that can reach that address can read, write and delete everything.
# deploy/compose/secure.yml adds TLS, logins and ACLs.
# The listeners GRPC, KAFKA and HTTP are for the compose network, those with _HOST for all other clients.

x-node: &node
  # Only node1 builds the image. Several builds of one name would replace each other's result.
  image: ottla
  pull_policy: never
  restart: unless-stopped
  init: true
  # One name that resolves to all running nodes.
  networks:
    default: {aliases: [ottla]}
  # The same as in the Dockerfile, because podman's builds drop an image's health check.
  healthcheck: {test: [CMD, ottla-ready], interval: 4s, timeout: 5s, start_period: 5m, retries: 2}
  # A node waits up to safe.stop.timeout.ms, a minute, until the others can spare it.
  stop_grace_period: 90s
  # Keeps the last 50 MB of a node's log.
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "5"}

x-environment: &environment
  OTTLA_CONTROLLER_QUORUM_VOTERS: 1@node1:9190,2@node2:9190,3@node3:9190
  OTTLA_LISTENERS: HTTP://0.0.0.0:8080,HTTP_HOST://0.0.0.0:8081,GRPC://0.0.0.0:9090,GRPC_HOST://0.0.0.0:9091,KAFKA://0.0.0.0:9092,KAFKA_HOST://0.0.0.0:9093,PEER://0.0.0.0:9190
  # No encryption and no authentication: publish the ports only on 127.0.0.1 or on a network that you trust.
  OTTLA_ALLOW_INSECURE_LISTENERS: "true"
  OTTLA_DEFAULT_REPLICATION_FACTOR: "3"
  OTTLA_MIN_INSYNC_REPLICAS: "2"

# The list of voters for additional nodes contains the old nodes and the new ones. Do not change the old nodes' list:
# Docker would then recreate all of their containers at once.
x-grown: &grown
  <<: *environment
  OTTLA_CONTROLLER_QUORUM_VOTERS: 1@node1:9190,2@node2:9190,3@node3:9190,4@node4:9190,5@node5:9190

services:
  node1:
    <<: *node
    build:
      context: .
      network: host
    hostname: node1
    ports:
      - ${OTTLA_HOST:-127.0.0.1}:19091:9091
      - ${OTTLA_HOST:-127.0.0.1}:19291:9093
      # A second bootstrap port for Kafka clients. Compose has no optional ports, so the default is a spare one.
      - ${OTTLA_HOST:-127.0.0.1}:${OTTLA_KAFKA_PORT:-19290}:9093
      - ${OTTLA_HOST:-127.0.0.1}:19391:8081
    volumes: ["data1:/var/lib/ottla"]
    environment:
      <<: *environment
      OTTLA_NODE_ID: "1"
      OTTLA_ADVERTISED_LISTENERS: GRPC_HOST://${OTTLA_HOST:-127.0.0.1}:19091,KAFKA_HOST://${OTTLA_HOST:-127.0.0.1}:19291,HTTP_HOST://${OTTLA_HOST:-127.0.0.1}:19391
  node2:
    <<: *node
    hostname: node2
    ports:
      - ${OTTLA_HOST:-127.0.0.1}:19092:9091
      - ${OTTLA_HOST:-127.0.0.1}:19292:9093
      - ${OTTLA_HOST:-127.0.0.1}:19392:8081
    volumes: ["data2:/var/lib/ottla"]
    environment:
      <<: *environment
      OTTLA_NODE_ID: "2"
      OTTLA_ADVERTISED_LISTENERS: GRPC_HOST://${OTTLA_HOST:-127.0.0.1}:19092,KAFKA_HOST://${OTTLA_HOST:-127.0.0.1}:19292,HTTP_HOST://${OTTLA_HOST:-127.0.0.1}:19392
  node3:
    <<: *node
    hostname: node3
    ports:
      - ${OTTLA_HOST:-127.0.0.1}:19093:9091
      - ${OTTLA_HOST:-127.0.0.1}:19293:9093
      - ${OTTLA_HOST:-127.0.0.1}:19393:8081
    volumes: ["data3:/var/lib/ottla"]
    environment:
      <<: *environment
      OTTLA_NODE_ID: "3"
      OTTLA_ADVERTISED_LISTENERS: GRPC_HOST://${OTTLA_HOST:-127.0.0.1}:19093,KAFKA_HOST://${OTTLA_HOST:-127.0.0.1}:19293,HTTP_HOST://${OTTLA_HOST:-127.0.0.1}:19393

  # Two additional nodes: `docker compose up -d node4 node5`. The other nodes are not restarted.
  node4:
    <<: *node
    profiles: [five]
    hostname: node4
    ports:
      - ${OTTLA_HOST:-127.0.0.1}:19094:9091
      - ${OTTLA_HOST:-127.0.0.1}:19294:9093
      - ${OTTLA_HOST:-127.0.0.1}:19394:8081
    volumes: ["data4:/var/lib/ottla"]
    environment:
      <<: *grown
      OTTLA_NODE_ID: "4"
      OTTLA_ADVERTISED_LISTENERS: GRPC_HOST://${OTTLA_HOST:-127.0.0.1}:19094,KAFKA_HOST://${OTTLA_HOST:-127.0.0.1}:19294,HTTP_HOST://${OTTLA_HOST:-127.0.0.1}:19394
  node5:
    <<: *node
    profiles: [five]
    hostname: node5
    ports:
      - ${OTTLA_HOST:-127.0.0.1}:19095:9091
      - ${OTTLA_HOST:-127.0.0.1}:19295:9093
      - ${OTTLA_HOST:-127.0.0.1}:19395:8081
    volumes: ["data5:/var/lib/ottla"]
    environment:
      <<: *grown
      OTTLA_NODE_ID: "5"
      OTTLA_ADVERTISED_LISTENERS: GRPC_HOST://${OTTLA_HOST:-127.0.0.1}:19095,KAFKA_HOST://${OTTLA_HOST:-127.0.0.1}:19295,HTTP_HOST://${OTTLA_HOST:-127.0.0.1}:19395

volumes:
  data1:
  data2:
  data3:
  data4:
  data5:
