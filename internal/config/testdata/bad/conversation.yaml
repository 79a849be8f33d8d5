listeners:
  web: { address: ":8080" }
  raw: { address: ":9000", protocol: tcp }
routes:
  - name: options
    match: { listener: web, path: /a }
    key:
      - { from: conversation, regex: "^(..)" }
      - { from: "{host}/{conversation}", lower: true }
      - { from: conversation, look_up: "http://registry.internal/{key}" }
      - "conversation:4096"
  - { name: header, match: { listener: web, path: /b }, request_headers: { X-Key: "{conversation}" } }
  - { name: capture, match: { listener: web, path: "/c/{conversation}" }, key: { from: "{conversation}", lower: true } } # valid
  - { name: raw, match: { listener: raw }, key: conversation }
pools:
  llm: { nodes: [ "a:8000" ] }
