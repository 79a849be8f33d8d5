listeners:
  web: { address: ":80", service: shop, tls: true }
  raw: { address: ":81", service: shpo, protocol: tcp, limits: { connections: 5 } }
  more: { address: ":82", service: shop }
  file: { address: "unix:/run/mail.sock", service: mail }
  pages: { address: ":83" }
services:
  shop:
    cmd: node server.js
    command: [ node, server.js ]
    ports: [ "3000:3000" ]
    instances: 0-4
    idle: { freeze: 30, stop: on }
    env: { NODE_ENV: production }
  mail:
    command: npm install && npm start
    port: 70000
    working_dir: ~other/mail
    user: "www data"
    environment: [ A=1, A=2, "B C=3" ]
    instances: 0
    idle: soon
  quote: { command: "echo 'a", port: 1, environment: { a b: c } }
  empty: { command: [], port: 1, instances: many }
routes:
  - match: { listener: web }
