# Lets a Prometheus of the Prometheus Operator scrape the nodes. The operator defines the kind PodMonitor.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [pod-monitor.yaml]
