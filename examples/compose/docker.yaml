# The configuration of the service docker-api in compose.yaml. It passes on only the two requests that Roost's source needs.
listeners:
  api: { address: ":2375" }

routes:
  - { match: { methods: GET, path: [ /containers/json, /events ] }, key: none, pool: docker }

pools:
  docker:
    nodes: [ "unix:/var/run/docker.sock" ]
    limits: { head_timeout: 24h, body_timeout: 24h } # the stream of events may be silent for long

admin: { listen: off }
