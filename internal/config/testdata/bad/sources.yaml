pools:
  a: { nodes: [ "k8s:default/api", "consull:api", "podman:app=api", "dsn:api.internal:80" ] }
  b: { nodes: [ "dns:api.internal", "dns:api_internal.:http", "dns:", "dns:-a:80", "dns:10.0.0.1:80" ] }
  c: { nodes: [ "srv:_http._tcp.api:80", "srv:", "srv:a..b", "srv:a?sever=127.0.0.1", "srv:a?server=ns.internal", "consul:a?server=127.0.0.1" ] }
  d: { nodes: [ "docker:", "docker:=api", "consul:", "consul:a/b", "consul:api?tags=v2", "consul:api?%" ] }
  e: { nodes: [ "kubernetes:a/b/c", "kubernetes:/api", "kubernetes:default/api:", "kubernetes:default/api:http:80", "dns:a:80", "DNS:A:80" ] }
  f: { nodes: [ { address: "dns:api.internal:80" }, "host:http" ] }
routes: [ { pool: a } ]
