# Lets all pods run on one machine, for development. Each node counts as its own host, so topics keep three replicas.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: ottla}
      spec:
        template:
          spec:
            affinity: null
            containers:
              - name: ottla
                env:
                  - {name: OTTLA_BROKER_HOST, $patch: delete}
                # Three pods must fit beside Kubernetes itself on a machine with two CPUs and 4 GB.
                resources:
                  requests: {cpu: 250m, memory: 512Mi}
