# Two services with switches for classic mistakes, and the cluster that they use. README.md shows how to test them.

x-node: &node
  image: ottla
  pull_policy: never
  init: true

x-settings: &settings
  OTTLA_CONTROLLER_QUORUM_VOTERS: 1@broker-a:9190,2@broker-b:9190,3@broker-c:9190
  OTTLA_DEFAULT_REPLICATION_FACTOR: "3"
  OTTLA_MIN_INSYNC_REPLICAS: "2"
  OTTLA_NUM_PARTITIONS: "3"

x-cluster: &cluster
  broker-a: {condition: service_healthy}
  broker-b: {condition: service_healthy}
  broker-c: {condition: service_healthy}

services:
  billing:
    build:
      context: billing
      network: host
      args:
        MAVEN_IMAGE: ${MAVEN_IMAGE:-maven:3-eclipse-temurin-25}
        JAVA_IMAGE: ${JAVA_IMAGE:-eclipse-temurin:25-jre}
    deploy: {replicas: 2}
    depends_on: *cluster
    environment:
      MISTAKE: ${MISTAKE:-none}
      SPRING_KAFKA_BOOTSTRAP_SERVERS: broker-a:9092,broker-b:9092,broker-c:9092

  payments:
    build:
      context: ../..
      dockerfile: examples/chaos/payments/Dockerfile
      network: host
      args:
        PYTHON_IMAGE: ${PYTHON_IMAGE:-python:3.14-slim}
    deploy: {replicas: 2}
    init: true
    restart: on-failure
    depends_on:
      <<: *cluster
      db: {condition: service_healthy}
    environment:
      MISTAKE: ${MISTAKE:-none}
      OTTLA_BOOTSTRAP: broker-a:9090,broker-b:9090,broker-c:9090
      DATABASE_URL: postgresql://postgres:example@db/postgres

  db:
    image: ${POSTGRES_IMAGE:-postgres:17}
    environment: {POSTGRES_PASSWORD: example}
    volumes: ["./payments/schema.sql:/docker-entrypoint-initdb.d/schema.sql:ro"]
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 3s, start_period: 5m}

  broker-a:
    <<: *node
    hostname: broker-a
    environment: {<<: *settings, OTTLA_NODE_ID: "1"}
  broker-b:
    <<: *node
    hostname: broker-b
    environment: {<<: *settings, OTTLA_NODE_ID: "2"}
  broker-c:
    <<: *node
    hostname: broker-c
    environment: {<<: *settings, OTTLA_NODE_ID: "3"}
