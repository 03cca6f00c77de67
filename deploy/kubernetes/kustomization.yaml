# An Ottla cluster. Edit this file and run `kubectl apply -k` on its folder, as docs/operations/kubernetes.md describes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# The namespace is not one of the resources, because `kubectl delete -k` would then delete the volumes with it.
namespace: ottla
resources: [base]
images:
  - {name: ottla, newName: registry.example.org/ottla, newTag: 0.7.0}
# Before you lower the count, move the partitions off the last nodes.
replicas:
  - {name: ottla, count: 3}
# Choose overlays before the first installation, and keep this order. `external` needs `tls`.
# components: [overlays/pod-monitor, overlays/tls, overlays/external]
# For development on a single machine, add overlays/one-machine.
