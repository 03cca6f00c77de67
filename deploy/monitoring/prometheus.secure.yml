# prometheus.yml for a cluster with TLS and logins, such as that of deploy/compose/secure.yml. The user needs the right
# to describe the cluster.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: ottla
    scheme: https
    tls_config: &tls {ca_file: login/ca.pem}
    basic_auth: &login {username: prometheus, password_file: login/password}
    http_sd_configs: &nodes
      - {url: "https://node1:8080/metrics/targets", refresh_interval: 15s, tls_config: *tls, basic_auth: *login}
      - {url: "https://node2:8080/metrics/targets", refresh_interval: 15s, tls_config: *tls, basic_auth: *login}
      - {url: "https://node3:8080/metrics/targets", refresh_interval: 15s, tls_config: *tls, basic_auth: *login}

  - job_name: ottla-cluster
    scheme: https
    tls_config: *tls
    basic_auth: *login
    metrics_path: /metrics/cluster
    params:
      from: [one]
    http_sd_configs: *nodes
    relabel_configs:
      - source_labels: [__address__]
        target_label: node
      - target_label: instance
        replacement: ottla
    metric_relabel_configs:
      - action: labeldrop
        regex: node
