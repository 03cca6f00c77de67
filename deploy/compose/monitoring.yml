# Adds Prometheus and Grafana to the cluster of docker-compose.yml.
# Put these lines into a file .env beside docker-compose.yml, and run `docker compose up --build -d --wait`:
#   COMPOSE_PATH_SEPARATOR=:
#   COMPOSE_FILE=docker-compose.yml:deploy/compose/monitoring.yml
# Prometheus, with alerts: http://127.0.0.1:19490
# Grafana, with the dashboard "Ottla" and without a login: http://127.0.0.1:19491
# For a secure cluster, add deploy/compose/secure.yml as the last file.

services:
  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    # In a secure cluster, the CA's file exists once a node starts. Prometheus finds no nodes if it starts earlier.
    depends_on: [node1]
    ports: ["127.0.0.1:19490:9090"]
    secrets:
      - {source: prometheus-config, target: /etc/prometheus/prometheus.yml}
    volumes:
      - prometheus-login:/etc/prometheus/login:ro
      - ./deploy/monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro
      - metrics:/prometheus
  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    ports: ["127.0.0.1:19491:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/grafana/dashboards/ottla.json
      # A company's proxy cannot reach this server.
      NO_PROXY: prometheus
    volumes:
      - ./deploy/monitoring/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./deploy/monitoring/grafana/dashboards:/var/lib/grafana/dashboards:ro

# The file contains no secret. This section lets deploy/compose/secure.yml replace it without defining Prometheus.
secrets:
  prometheus-config:
    file: ./deploy/monitoring/prometheus.yml

volumes:
  metrics:
  # Empty unless the cluster is secure.
  prometheus-login:
