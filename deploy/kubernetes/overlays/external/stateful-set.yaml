# Of two arguments for the same setting, the later one applies.
- op: add
  path: /spec/template/spec/containers/0/args/-
  value: --set=advertised.listeners=HTTP://$(POD).ottla-nodes.$(NAMESPACE).svc:8080,GRPC://$(POD).ottla-nodes.$(NAMESPACE).svc:9090,KAFKA://$(POD).ottla-nodes.$(NAMESPACE).svc:9092,PEER://$(POD).ottla-nodes.$(NAMESPACE).svc:9190,HTTP_EXTERNAL://$(POD).$(EXTERNAL_DOMAIN):8081,GRPC_EXTERNAL://$(POD).$(EXTERNAL_DOMAIN):9091,KAFKA_EXTERNAL://$(POD).$(EXTERNAL_DOMAIN):9093
- op: add
  path: /spec/template/spec/containers/0/args/-
  value: --set=http.allowed.hosts=ottla.$(NAMESPACE).svc,ottla-external.$(EXTERNAL_DOMAIN)
- {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: http-external, containerPort: 8081}}
- {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: grpc-external, containerPort: 9091}}
- {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: kafka-external, containerPort: 9093}}
