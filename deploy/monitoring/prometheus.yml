# For the cluster of docker-compose.yml. For other clusters, replace nodeN:8080 by the HTTP listeners of your nodes.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # The metrics of each node, with Kafka's names. Every node returns the addresses of all nodes, so that new nodes are
  # scraped without a change here. Three nodes are queried for the addresses, in case one is down.
  - job_name: ottla
    http_sd_configs: &nodes
      - {url: "http://node1:8080/metrics/targets", refresh_interval: 15s}
      - {url: "http://node2:8080/metrics/targets", refresh_interval: 15s}
      - {url: "http://node3:8080/metrics/targets", refresh_interval: 15s}

  # Topics and consumer groups of the whole cluster, with kafka_exporter's names. Only one of the scraped nodes returns
  # data, so that nothing is counted twice; if it dies, another one takes over. Dashboards see a single instance.
  - job_name: ottla-cluster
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
