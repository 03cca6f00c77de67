apiVersion: 1
providers:
  - name: Ottla
    type: file
    options:
      path: /var/lib/grafana/dashboards
