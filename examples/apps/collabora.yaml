# Collabora Online. All editors of a document must reach the same server. The query parameter WOPISrc identifies the document.
# Roost cannot read WOPISrc from a form in the request body. Run coolwsd with ssl.enable=false and ssl.termination=true.
# This file has not been run against Collabora Online.
tls: { certificates: [ { cert: certs/example.com.pem, key: certs/example.com.key } ] }
listeners:
  web: { address: ":443", tls: true }

routes:
  - name: admin
    match: { path: [ /browser/dist/admin/*, "/cool/(adminws|getMetrics)/*" ] }
    allow: 10.0.0.0/8
    key: none
  # A socket without WOPISrc is refused, because it could open the document on a second server.
  # The socket's path contains an access token. The access log hashes a capture with "token" in its name.
  - { name: socket, match: { path: "/cool/{url_with_token}/ws" }, key: "query:WOPISrc", on_missing_key: reject }
  - { name: documents, match: { path: "/(browser|cool|hosting)/*" }, key: "query:WOPISrc" }

pools:
  office:
    nodes: [ "10.0.1.1:9980", "10.0.1.2:9980", "10.0.1.3:9980", "10.0.1.4:9980" ]
    keeps: rooms
    moves: when_idle # an open document stays when servers join or drain
    health: { probe: /hosting/capabilities }
    limits: { head_timeout: 10m } # conversions can be slow
