# Two language models behind one base URL. Every turn of a conversation goes to the server that has the earlier turns in its cache.
# This suits llama.cpp, Ollama, vLLM and SGLang. docs/uses/language-models.md explains the settings.
listeners:
  api:
    address: ":8080"

routes:
  # A browser's CORS preflight names no model. A server answers it, and so decides which sites may call the models.
  - { name: preflight, match: { path: [ "/v1/*", "/api/*" ], methods: OPTIONS }, key: none, pool: small }

  - name: models
    match:
      path: [ /v1/models, /api/tags ]
      methods: GET
      # To require an API key on every route with *api_key, use the second line instead, and enable the last route.
      headers: &api_key {}
      # headers: &api_key { Authorization: "Bearer ${API_KEY}" }
    response_headers: &cors { Access-Control-Allow-Origin: "*" } # any site may read the fixed responses
    respond: # "data" is for OpenAI's clients, and "models" for Ollama's; `ollama list` needs a digest of 12 characters
      status: 200
      text: |
        {"object": "list", "data": [{"id": "big", "object": "model"}, {"id": "small", "object": "model"}],
         "models": [{"name": "big", "model": "big", "digest": "000000000001"}, {"name": "small", "model": "small", "digest": "000000000002"}]}

  - name: big
    match:
      path: &inference [ "/v1/*", /api/chat, /api/generate, /api/embed, /api/embeddings, /api/show ] # not Ollama's pull and delete
      headers: *api_key
      json: { model: &big [ big, "big:latest" ] }
    key: &session # the first that a request has
      - "{header:X-Claude-Code-Session-Id}/{header:X-Claude-Code-Agent-Id}" # a subagent of Claude Code
      - "header:X-Claude-Code-Session-Id"
      - "header:Thread-Id" # Codex; older versions send thread_id
      - "header:X-Session-ID" # OpenCode, and your own clients
      - "json:prompt_cache_key"
      - conversation # a hash of the first user message
    pool: big
  - { name: small, match: { path: *inference, headers: *api_key, json: { model: &small [ small, "small:latest" ] } }, key: *session, pool: small }

  # `ollama show` and `ollama run` send the model as "name".
  - { name: show-big, match: { path: /api/show, headers: *api_key, json: { name: *big } }, key: none, pool: big }
  - { name: show-small, match: { path: /api/show, headers: *api_key, json: { name: *small } }, key: none, pool: small }
  # Ollama's commands begin with a request for /. `ollama ps` shows only the models that one server of this pool has loaded.
  - { name: ollama-status, match: { path: [ /, /api/version, /api/ps ], methods: GET, headers: *api_key }, key: none, pool: small }

  - name: unknown-model
    match: { path: "/v1/*", headers: *api_key }
    response_headers: *cors
    respond:
      status: 404
      text: '{"error": {"message": "Unknown model. GET /v1/models lists the models.", "type": "invalid_request_error", "code": "model_not_found"}}'
  - name: ollama-unknown-model
    match: { path: *inference, headers: *api_key }
    response_headers: *cors
    respond: { status: 404, text: '{"error": "Unknown model. GET /api/tags lists the models."}' }
  # - { name: wrong-api-key, response_headers: *cors, respond: { status: 401, text: '{"error": "Wrong API key, or unknown path."}' } }

pools:
  big:
    nodes: [ "dns:big.internal:8000" ]
    limits: { in_flight: 16 } # the requests that one server runs at once; further ones wait in Roost
    health: &health { probe: /health, expect: [ 200, 404 ] } # needs no API key, and fails while a model loads; Ollama returns 404
  small:
    nodes: [ "dns:small.internal:8000" ]
    limits: { in_flight: 64 }
    health: *health
