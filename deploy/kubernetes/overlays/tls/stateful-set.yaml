- op: add
  path: /spec/template/spec/containers/0/args/-
  value: --set=ssl.keystore.location=/etc/ottla/secrets/node$(OTTLA_NODE_ID).pem
- op: add
  path: /spec/template/spec/containers/0/args/-
  value: --set=listener.name.peer.ssl.keystore.location=/etc/ottla/secrets/peer$(OTTLA_NODE_ID).pem
- {op: add, path: /spec/template/spec/containers/0/startupProbe/httpGet/scheme, value: HTTPS}
- {op: add, path: /spec/template/spec/containers/0/readinessProbe/httpGet/scheme, value: HTTPS}
- {op: add, path: /spec/template/spec/containers/0/livenessProbe/httpGet/scheme, value: HTTPS}
# The whole folder is mounted, because the kubelet does not update files that are mounted with subPath.
- op: add
  path: /spec/template/spec/containers/0/volumeMounts/-
  value: {name: secrets, mountPath: /etc/ottla/secrets, readOnly: true}
- op: add
  path: /spec/template/spec/volumes
  value:
    - name: secrets
      projected:
        defaultMode: 0440
        sources:
          - secret: {name: ottla-tls}
          - secret: {name: ottla-admin}
          - configMap: {name: ottla-admin-client}
