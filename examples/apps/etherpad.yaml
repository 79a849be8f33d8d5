# Etherpad with several servers. A pad lives in one server's memory, so its page and its socket must reach that server.
# The page has the pad's name in its path, and the socket has it in the query. Set `trustProxy: true` in Etherpad.
# A read-only link has its own ID, which Roost cannot map to the pad, so its viewers may reach another server.
# In API calls, send padID in the query or in JSON. Roost cannot read a form, so a call that has padID only there gets a 400.
# A copy or a move goes to the server of its sourceID, and deleteGroup to any server. Close the other pads that they change first.
# This file works with Etherpad 1.8.14, except that this version has no /health; check /api there.
tls: { certificates: [ { cert: certs/example.com.pem, key: certs/example.com.key } ] }
listeners:
  plain: { address: ":80", redirect: https }
  web: { address: ":443", tls: true, request_headers: { X-Real-IP: "{client_ip}" } }

routes:
  - { name: admin, match: { path: "/(admin|admin-auth)/*" }, allow: 10.0.0.0/8, key: client_ip }
  # `lower` covers Etherpad's lowerCasePadIds. Without that setting it only puts Notes and notes on the same server.
  - { name: page, match: { path: "/p/{pad}/*" }, key: { from: "{pad}", decode: true, lower: true } }
  - name: api-without-pad # any server can take these calls, also as forms
    match:
      path:
        - /api/{version}/(createGroup|createGroupIfNotExistsFor|createGroupPad|deleteGroup|listAllGroups|listAllPads|listPads)
        - /api/{version}/(createAuthor|createAuthorIfNotExistsFor|getAuthorName|listPadsOfAuthor|checkToken|getPadID|getStats)
        - /api/{version}/(createSession|deleteSession|getSessionInfo|listSessionsOfAuthor|listSessionsOfGroup)
        - /api/2/(groups|authors|sessions)/*
        - /rest/{version}/(group|author|session)/*
    key: client_ip
  - name: api-query # without a body, a missing key means that the call has no pad
    match: { path: "/(api|rest)/*", methods: [ GET, OPTIONS ] }
    key: &pad
      - { from: "query:padID", lower: true }
      - { from: "query:sourceID", lower: true }
      - { from: "json:padID", lower: true }
      - { from: "json:sourceID", lower: true }
    on_missing_key: client_ip
  # Another server would acknowledge a change, but the pad's own server would keep the old text.
  - { name: api, match: { path: "/(api|rest)/*" }, key: *pad, on_missing_key: reject }
  - { name: socket, key: { from: "query:padId", lower: true }, on_missing_key: client_ip }

pools:
  pads:
    nodes: [ "10.0.1.1:9001", "10.0.1.2:9001", "10.0.1.3:9001", "10.0.1.4:9001" ]
    keeps: rooms
    moves: when_idle # an open pad stays when servers join or drain
    health: { probe: /health }
    limits: { idle_timeout: 4s } # Node.js closes idle connections after 5 s
