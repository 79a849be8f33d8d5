# Every setting, most with its default. docs/reference/settings.md explains each setting and the reason for its default. A test checks that
# no setting is missing here.
version: 1
cluster: roost # balancers with the same cluster name map keys to the same nodes

listeners:
  web:
    protocol: http # tcp
    address: ":8080"
    proxy_protocol: false
    tls: # `true` would use the certificates of the top-level tls
      certificates:
        - { cert: certs/example.com.pem, key: certs/example.com.key, ocsp: certs/example.com.ocsp }
      acme: # or just the e-mail address, or true
        email: ops@example.com
        names: [ www.example.com ] # besides the hosts of routes and announced names
        directory: https://ca.internal/acme/directory # the default is Let's Encrypt; or: staging
        ca: certs/authority.pem
        challenge: auto # http-01, tls-alpn-01
        key_type: rsa # for old devices; the default is ecdsa
        account_id: kid-1 # external account binding
        account_key: keys/account.key
        balancer_key: keys/balancer.key # shared by the balancers, and unknown to agents
        orders_per_hour: 90
      min_version: "1.2"
      client_auth: optional # off, required
      client_ca: certs/clients.pem
      client_crl: certs/clients.crl
      ciphers: [ default, AES128-GCM-SHA256 ] # for TLS 1.2
      ticket_keys: [ keys/ticket.new, keys/ticket.old ] # the first encrypts, all decrypt
    limits:
      connections: 10000 # or auto
      streams: 128 # concurrent streams per HTTP/2 connection
      head: 32KiB
      fields: 100
      body: unlimited
      tls_record: 16KiB
      head_timeout: 10s
      idle_timeout: 620s
      body_timeout: 30s
      send_timeout: 60s
      min_body_rate: 240 # bytes per second; 0: any rate
    tcp_keepalive: auto # a duration, or off
    trusted_proxies: [ 10.0.0.0/8, 192.0.2.7 ]
    trusted_header: x-forwarded-for # or forwarded
    forwarded: x # x, rfc7239, both, off
    via: off # or a pseudonym, such as roost
    http2: true
    upgrades: [ websocket ]
    debug_header: false
    request_headers: { X-Real-IP: "{client_ip}", X-Debug: "" } # sets; removes
    response_headers: { X-Request-ID: "{request_id}" }
    compress: true
    error_page: sorry.html
  inner: { address: "unix:/run/roost/web.sock" }
  edge: { address: ":8443", tls: true }
  shop: { address: ":8081", service: shop } # the service's program accepts connections directly
  plain: { address: ":8082", redirect: "https:8443" } # `https` for port 443

render: # other proxies that serve listeners instead of Roost
  haproxy: { file: roost.cfg, listeners: [ plain ], socket: /run/haproxy/admin.sock }
  dnsmasq:
    file: nodes.hosts
    listeners: []
    template: hosts.tmpl
    test: dnsmasq --test
    reload: systemctl reload dnsmasq
    check: systemctl is-active dnsmasq
    working_dir: .
    interval: 2s
    timeout: 10s

routes:
  - name: functions
    match:
      listener: [ web, edge ]
      client: [ 10.0.0.0/8, 192.0.2.0/24 ] # other clients go on to later routes
      host: "*.example.com"
      path: "/r/{app}/{fn...}"
      methods: [ GET, POST ]
      headers: { X-Stage: live, X-Request-Id: } # exactly this value; any value
      query: { debug: false } # absent
      json: { runtime: [ go, node, false ] } # members of a JSON body: one of these values, or absent
    allow: [ 10.0.0.0/8, 192.0.2.7 ]
    key: { from: "{app}/{fn}", decode: true, lower: false }
    on_missing_key: balance # balance, reject, client_ip, set_cookie
    rate: { limit: 2000/min, by: key, burst: 100 } # by: client, key
    pool: fn
    rewrite: "/invoke/{app}/{fn}"
    request_headers: { X-Org: [ "{header:X-Org}", public ] } # the first value that is present
    response_headers: { +Vary: X-Org } # appends
    compress: false # overrides the listener
  - { match: { path: [ /ping, "/(v1|v2)/ping" ] }, respond: { status: 200, text: pong }, rate: [ 12/s, 200/min ] }
  - { match: { path: /.well-known/matrix/server }, respond: { file: matrix.json } }
  - { match: { path_regex: '\.(bak|sql)$' }, respond: 404 } # in place of path
  - { match: { path: /old/* }, redirect: { to: /new/*, status: 308 } }
  - name: admin
    match: { listener: web, path: /admin/* }
    auth: { users: admins.htpasswd, realm: Operators } # basic auth
    key: user
    pool: fn
  - name: tenants
    match: { listener: web, path: /app/* }
    auth: { pool: fleet, port: web, host: app.example.com, path: /check, copy: [ X-Auth-Org ], timeout: 5s } # forward auth
    key: "header:X-Auth-Org"
    pool: fn
  - name: purge
    match: { listener: web, methods: [ PURGE, BAN ] }
    allow: 10.0.0.0/8
    send_to: all # one
    pool: fn
  - name: shop
    match: { listener: web, path: /shop/* }
    key: "cookie:lb"
    on_missing_key: set_cookie
    cookie: { same_site: lax, domain: example.com, path: /shop, max_age: 12h } # same_site: strict, none
    pool: logins
  - name: sensors
    match: { listener: web, path: /mqtt }
    key:
      - { from: "mqtt:client_id", look_up: meters.csv }
      - { from: "mqtt:username", look_up: { url: "http://registry.internal/groups/{key}", timeout: 2s, cache: 5m } }
    pool: fleet
    port: web
    redirect_to_node: { ask: "http://registry.internal/moved", timeout: 2s } # or: auto, off
  - name: apps
    match: { listener: web, path: /rpc }
    key: "json:params.org"
    pool: fleet
    port: web
    redirect_to_node:
      text: '{"moved":"{node.address}","else":"{balancer}"}'
      when: move # start
      balancer: "lb.example.com:8080"
  - { name: registry, match: { listener: web, path: /v2/* }, key: "path[1]", pool: tenants }
  - name: rooms
    key:
      - from: "jwt:org.id"
        token: "cookie:session" # where the JWT is; the default is Authorization: Bearer
        verify: [ keys/idp.jwks, keys/idp.pem ]
        secret: keys/hmac.secret
        regex: "^org-(.+)$"
      - "{header:X-Org}-{query:room}"
      - client_ip
    pool: fn

announced: # the names that agents may announce
  - { domains: "*.apps.example.com", listener: web }
  - { domains: "*.staff.example.com", listener: web, allow: 10.0.0.0/8, auth: { users: admins.htpasswd }, rate: 20/s }
  - { domains: pay.apps.example.com, token: keys/hmac.secret, pool: { homes: 2 } }

pools:
  fn:
    allow_link_local: false
    nodes: # or service: shop, where gossip is off
      - "10.0.0.11:8080" # [NAME=]ADDRESS[*WEIGHT]
      - { name: n2, address: "10.0.0.12:8080", weight: 2, zone: a, drain: false }
      - "n3=app.internal:8080*0.5"
      - "unix:/run/app.sock"
    keeps: cache # sessions, conversations, rooms, data; each takes only its own settings
    placement: balanced # by_name: balancers agree without a cluster; not where rooms move in steps
    max_nodes: off # or 3: no key uses more nodes, however hot it is
    homes: 3
    spread: true # hot keys get more homes
    concurrency: off # or 16, or auto: no key leaves a home that has fewer requests at once
    fallback: try # while no node is healthy, send all requests anyway; or refuse, or another pool
    relay: auto # reach a node through another balancer if necessary; always, off
    protocol: auto # auto, http1, h2c, h2
    send_proxy: off # v1, v2
    buffer_body: off # or a size, such as 1MiB
    tls: # `true` uses the defaults; without tls, nodes get clear text
      verify: true
      server_name: app.internal # instead of the host of each address
      ca: certs/nodes.pem # instead of the system's trusted CAs
      cert: certs/example.com.pem # client certificate for nodes that ask for one
      key: certs/example.com.key
      min_version: "1.2"
    health:
      probe: /version # a path, tcp, mqtt, none
      host: app.internal
      expect: "200-299"
      min_version: "0.0.235"
      must_pass: false # true: the check decides which nodes may serve, as for a database's primary
      interval: 2s
      timeout: 1s
      rise: 2
      fall: 3
      slow_start: 10s
      burst: 5
      eject: 10s
    limits:
      in_flight: unlimited
      connect_timeout: 2s
      head_timeout: 60s
      body_timeout: 60s
      idle_connections: 128
      idle_timeout: 55s
    queue: { length: 128, timeout: 5s }
    retry: { tries: 3, body: 64KiB, on_503: idempotent, on_timeout: false }
    pins:
      billing/report: { homes: 4 }
      vip: { nodes: [ n2, "10.0.0.11:8080" ] }
  tenants:
    nodes: [ "a=10.0.0.31:5000", "b=10.0.0.32:5000", "c=10.0.0.33:5000" ]
    keeps: data
    tenants: tenants.csv # lines such as "acme,c" and "acme,held"
    move_wait: 30s # how long the requests of a held tenant wait
    shards: [ a, b ] # other tenants are hashed over these names; without shards, they are refused
  logins:
    nodes: [ "10.0.2.1:8080", "10.0.2.2:8080" ]
    keeps: sessions
    remember: 30m # how long a session stays in use after its last request
    new_keys: auto # by_load, by_table: where a session begins whose key the client has chosen
  fleet:
    ports: { mqtt: 1883, web: 8080 } # apply to every node
    nodes: [ 10.0.1.1, { address: 10.0.1.2, ports: { web: 8081 }, public: b2.example.com } ]
    keeps: rooms
    strict: true # in a network partition, only one side accepts new clients
    hold_for: 3s # how long requests wait while the balancers agree on their node's health
    moves: # or: off, when_required, when_needed or when_idle
      when: needed # only for nodes that share their state; the default is required
      grace: 30s # how long groups wait for their failed node to return
      remember: 24h # how long a group without connections keeps its node
      rate: 500/s # an explicit rate also limits new connections
      every: 5m
      per_minute: 25%
    source: [ 10.0.0.1, 10.0.0.2 ] # addresses of this machine
    health: { probe: mqtt, port: mqtt }

services: # programs on this machine; needs Linux
  shop:
    command: [ node, server.js ]
    working_dir: /srv/shop
    user: shop
    environment: { NODE_ENV: production, DATABASE_URL: "${DATABASE_URL:-}" }
    port: 3000 # the port that the program binds
    instances: 0-4 # scales up while connections are queued; 1: one instance always runs
    idle: { freeze: 30s, stop: 10m, cpu: 2% } # or: off, for each time or both
    ready: { http: /healthz, command: [ test, -e, warmed-up ], protocol: none, delay: 1s } # clients wait for all of these
    deploy: auto # overlap: the new version starts beside the old one; stop_first: after it
    stop_timeout: 20m
    depends_on: [] # services that are deployed before this one, and stop after it
    exclusive: [] # as in gpu0: services that share a name never run together

state: /var/lib/roost # database, token, socket; or off
store: sqlite # memory, the path of a database, or a shared one: postgres://roost:${DB_PASSWORD}@db/roost, mysql://, etcd://

gossip: # or: off, which is the default
  listen: "10.0.0.1:7946"
  member: lb1 # instead of the machine's name
  advertise: 203.0.113.7 # instead of the address of listen
  join: [ lb2.internal, lb3.internal ]
  key: keys/gossip.key # generated by `roost keygen`, the same on all balancers

loops: 0 # one for each CPU
watch: true # with false, changed files wait for roost reload

admin: # or: off
  listen: ":7070" # or: off
  tls: { cert: certs/example.com.pem, key: certs/example.com.key, ocsp: certs/example.com.ocsp }
  names: lb.example.com # allowed in Host, besides IP addresses and localhost
  socket: /run/roost/roost.sock # or: off
  token: /var/lib/roost/admin.token
  open_metrics: false
  metrics_listen: ":9070" # or: off, which is the default
  show_keys: auto

log: { level: info, format: text, access: "off" }

tracing: # or: off, which is the default
  endpoint: http://collector.internal:4318
  sample: 0.5%
  service_name: edge
  headers: { Authorization: "Bearer ${OTLP_TOKEN:-none}" }

tls:
  certificates:
    - { cert: certs/example.org.pem, key: certs/example.org.key, ocsp: certs/example.org.ocsp }
  acme: # listeners may differ only in names
    email: ops@example.com
    names: [ www.example.org, www.example.com ]
    directory: https://ca.internal/acme/directory
    ca: certs/authority.pem
    challenge: auto
    key_type: rsa
    account_id: kid-1
    account_key: keys/account.key
    balancer_key: keys/balancer.key
    orders_per_hour: 90
  min_version: "1.3"
  client_auth: required
  client_ca: [ certs/clients.pem ]
  client_crl: certs/clients.crl
  ciphers: default
  ticket_keys: keys/ticket.new
