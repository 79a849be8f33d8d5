# Programs on this host that start with their first connection, stop when they are idle, and accept connections themselves.
# docs/SERVICES.md says how. On a laptop `roost run --listen :8080 --port 3000 -- node server.js` does the same without a file.
listeners:
  shop: { address: ":8080", service: shop }
  files: { address: ":8081", service: files }
  notes: { address: ":8082" } # by the pool below

# Requests by key: one instance has each user's notes open, and nobody else writes them. Instances without users take nothing.
routes:
  - { match: { path: "/users/{user}/**" }, key: "{user}", pool: notes }
pools:
  notes: { service: notes, owner: available }

services:
  shop:
    command: [ npm, start ]
    working_dir: /srv/shop
    environment: { NODE_ENV: production }
    port: 3000 # that the program binds; :8080 takes its place
    ready: { http: /healthz } # clients wait until this succeeds

  files:
    command: python3 -m http.server 8000
    working_dir: /srv/files
    port: 8000
    idle: { freeze: 5s, stop: off } # it answers within a millisecond, also after days

  notes:
    command: node notes.js
    working_dir: /srv/notes
    port: 4000 # all instances bind it
    instances: 0-4
