# Three nodes, the topic, and the service: docker compose up --build -d
# On this machine `ottla topics list` finds the nodes by itself; Kafka clients take 127.0.0.1:19291,127.0.0.1:19292,127.0.0.1:19293.
# The web console is at http://127.0.0.1:19391.

x-node: &node
  image: ottla
  restart: unless-stopped
  init: true
  stop_grace_period: 30s

x-environment: &environment
  OTTLA_CONTROLLER_QUORUM_VOTERS: 1@node1:9190,2@node2:9190,3@node3:9190
  OTTLA_LISTENERS: HTTP://0.0.0.0:8080,HTTP_HOST://0.0.0.0:8081,GRPC://0.0.0.0:9090,GRPC_HOST://0.0.0.0:9091,KAFKA://0.0.0.0:9092,KAFKA_HOST://0.0.0.0:9093,PEER://0.0.0.0:9190
  # No encryption and no authentication: publish the ports only on 127.0.0.1 or on a network that you trust.
  OTTLA_ALLOW_INSECURE_LISTENERS: "true"
  OTTLA_DEFAULT_REPLICATION_FACTOR: "3"
  OTTLA_MIN_INSYNC_REPLICAS: "2"

x-client: &client
  build: .
  environment:
    OTTLA_BOOTSTRAP: node1:9090,node2:9090,node3:9090

services:
  node1:
    <<: *node
    hostname: node1
    ports: ["127.0.0.1:19091:9091", "127.0.0.1:19291:9093", "127.0.0.1:19391:8081"]
    volumes: ["data1:/var/lib/ottla"]
    environment:
      <<: *environment
      OTTLA_NODE_ID: "1"
      OTTLA_ADVERTISED_LISTENERS: GRPC_HOST://127.0.0.1:19091,KAFKA_HOST://127.0.0.1:19291,HTTP_HOST://127.0.0.1:19391
  node2:
    <<: *node
    hostname: node2
    ports: ["127.0.0.1:19092:9091", "127.0.0.1:19292:9093", "127.0.0.1:19392:8081"]
    volumes: ["data2:/var/lib/ottla"]
    environment:
      <<: *environment
      OTTLA_NODE_ID: "2"
      OTTLA_ADVERTISED_LISTENERS: GRPC_HOST://127.0.0.1:19092,KAFKA_HOST://127.0.0.1:19292,HTTP_HOST://127.0.0.1:19392
  node3:
    <<: *node
    hostname: node3
    ports: ["127.0.0.1:19093:9091", "127.0.0.1:19293:9093", "127.0.0.1:19393:8081"]
    volumes: ["data3:/var/lib/ottla"]
    environment:
      <<: *environment
      OTTLA_NODE_ID: "3"
      OTTLA_ADVERTISED_LISTENERS: GRPC_HOST://127.0.0.1:19093,KAFKA_HOST://127.0.0.1:19293,HTTP_HOST://127.0.0.1:19393

  topics:
    <<: *client
    depends_on:
      node1: {condition: service_healthy}
      node2: {condition: service_healthy}
      node3: {condition: service_healthy}
    command: topics create orders --partitions 3 --if-not-exists

  SERVICE:
    <<: *client
    depends_on:
      topics: {condition: service_completed_successfully}
    restart: unless-stopped
    # Longer than the app's drain_timeout (5 minutes), so that running handlers finish first.
    stop_grace_period: 6m

volumes:
  data1:
  data2:
  data3:
