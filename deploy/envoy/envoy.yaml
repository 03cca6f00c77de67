# Envoy as a load balancer for all nodes: see "Behind a load balancer" in docs/grpc/networks.md.
static_resources:
  listeners:
    - address: { socket_address: { address: 0.0.0.0, port_value: 9091 } }
      filter_chains:
        - filters:
            - name: envoy.filters.network.http_connection_manager
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: ottla
                codec_type: HTTP2
                route_config:
                  virtual_hosts:
                    - name: ottla
                      domains: ["*"]
                      routes:
                        - match: { prefix: / }
                          route: { cluster: ottla, timeout: 0s }  # streams have no time limit
                http_filters:
                  - name: envoy.filters.http.router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
  clusters:
    - name: ottla
      type: STATIC
      connect_timeout: 5s
      circuit_breakers: { thresholds: [{ max_requests: 100000 }] }  # each stream counts; the default is 1,024
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config: { http2_protocol_options: {} }
      health_checks:
        - { interval: 2s, timeout: 1s, unhealthy_threshold: 2, healthy_threshold: 1, grpc_health_check: {} }
      load_assignment:
        cluster_name: ottla
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 19091 } } }
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 19092 } } }
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 19093 } } }
