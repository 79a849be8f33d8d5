# Routes that restrict, answer, redirect and change requests. docs/guide/routes.md explains them.
tls: { certificates: [ { cert: certs/example.com.pem, key: certs/example.com.key } ] }
log: { access: stdout }
listeners:
  plain: { address: ":80", redirect: https }
  web:
    address: ":443"
    tls: true
    error_page: sorry.html
    request_headers: { X-Real-IP: "{client_ip}", X-Request-ID: "{request_id}", X-Debug: "" }
    response_headers: { Strict-Transport-Security: max-age=31536000, X-Request-ID: "{request_id}", Server: "" }
routes:
  - { match: { listener: plain, path: /.well-known/acme-challenge/* }, pool: certbot } # not redirected to HTTPS
  - { match: { path: [ /.well-known/caldav, /.well-known/carddav ] }, redirect: { to: /remote.php/dav/, status: 301 } }
  - { match: { path: /.well-known/matrix/server }, respond: { file: matrix.json }, response_headers: { Cache-Control: max-age=3600 } }
  - { match: { path: /old/* }, redirect: /* }
  - { match: { path: /admin/* }, allow: 10.0.0.0/8, key: "cookie:lb", on_missing_key: set_cookie, pool: app }
  - { match: { path: "/api/(v1|v2)/feed", query: { since: false } }, respond: { status: 400, text: since is required } }
  - { match: { path: /push/* }, rewrite: /*, request_headers: { X-Org: [ "{query:org}", public ] }, key: path, pool: rooms }
  - { match: { path: "/room/{room}/*" }, key: { from: "{room}", decode: true, lower: true }, pool: rooms }
  - { key: "cookie:lb", on_missing_key: set_cookie, response_headers: { +Vary: Cookie }, pool: app }
pools:
  app: { nodes: [ "10.0.1.1:8080", "10.0.1.2:8080", "10.0.1.3:8080" ], keeps: sessions }
  rooms: { nodes: [ "10.0.2.1:8080", "10.0.2.2:8080", "10.0.2.3:8080" ], keeps: rooms }
  certbot: { nodes: [ "10.0.3.1:8402" ], health: { probe: none } }
