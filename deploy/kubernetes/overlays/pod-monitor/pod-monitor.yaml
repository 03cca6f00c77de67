# The two jobs of deploy/monitoring/prometheus.yml, with the labels that the alerts and the dashboard expect.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: ottla
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: ottla}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: 15s
      relabelings:
        - {targetLabel: job, replacement: ottla}
        # A pod keeps its name, but not its IP address.
        - {targetLabel: instance, sourceLabels: [pod]}
    # Only one node returns data here. The series stay the same when another node takes over.
    - port: http
      path: /metrics/cluster
      params: {from: [one]}
      interval: 15s
      relabelings:
        - {targetLabel: job, replacement: ottla-cluster}
        - {targetLabel: instance, replacement: ottla}
      metricRelabelings:
        - {action: labeldrop, regex: pod}
