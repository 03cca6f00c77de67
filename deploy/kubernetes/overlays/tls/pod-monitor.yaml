- {op: add, path: /spec/podMetricsEndpoints/0/scheme, value: https}
- op: add
  path: /spec/podMetricsEndpoints/0/tlsConfig
  value:
    # Prometheus connects to a pod's IP address, which no certificate contains.
    serverName: localhost
    ca:
      secret: {name: ottla-tls, key: ca.pem}
- op: add
  path: /spec/podMetricsEndpoints/0/basicAuth
  value:
    username: {name: ottla-prometheus, key: username}
    password: {name: ottla-prometheus, key: password}
- {op: add, path: /spec/podMetricsEndpoints/1/scheme, value: https}
- {op: copy, from: /spec/podMetricsEndpoints/0/tlsConfig, path: /spec/podMetricsEndpoints/1/tlsConfig}
- {op: copy, from: /spec/podMetricsEndpoints/0/basicAuth, path: /spec/podMetricsEndpoints/1/basicAuth}
