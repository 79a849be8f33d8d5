# Programs on this host that start with their first connection, stop when they are idle, and accept connections themselves.
# See docs/uses/services.md. On a laptop `roost run --port 3000 -- node server.js` does the same without a file.
listeners:
  shop: { address: ":8080", service: shop }
  files: { address: ":8081", service: files }
  notes: { address: ":8082" } # served through the pool below

# Requests are routed by key, so only one instance opens and writes each user's notes. Instances without users use no resources.
routes:
  - { match: { path: "/users/{user}/**" }, key: "{user}", pool: notes }
pools:
  notes: { service: notes, keeps: rooms }

services:
  shop:
    command: [ npm, start ]
    working_dir: /srv/shop
    environment: { NODE_ENV: production }
    port: 3000 # the port that the program binds; it gets the :8080 listener instead
    ready: { http: /healthz } # clients wait until this succeeds

  files:
    command: python3 -m http.server 8000
    working_dir: /srv/files
    port: 8000
    idle: { freeze: 5s, stop: off } # responds within a millisecond, even after days of idling

  notes:
    command: node notes.js
    working_dir: /srv/notes
    port: 4000 # all instances bind it
    instances: 0-4
