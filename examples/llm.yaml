# Every turn of a conversation with a language model goes to the inference server that has the earlier turns in its prefix cache.
# docs/LLM.md explains the settings.
listeners:
  api:
    address: ":8080"

routes:
  - name: inference
    match: { path: "/v1/*" }
    key: # the first that a request has
      - "{header:X-Claude-Code-Session-Id}/{header:X-Claude-Code-Agent-Id}" # a subagent of Claude Code
      - "header:X-Claude-Code-Session-Id"
      - "header:Thread-Id" # Codex
      - "header:X-Session-ID" # OpenCode, and your own clients
      - "json:prompt_cache_key"
      - conversation # a hash of the first user message
    pool: llm

pools:
  llm:
    nodes: [ "dns:llm.internal:8000" ]
    keeps: conversations # implied by the key; a new conversation takes the least busy server, and stays there
    health: { probe: /health }
    limits:
      in_flight: 64 # the requests that one server runs at once
      head_timeout: 10m # without streaming, the response begins when the generation ends
      body_timeout: 5m # with streaming, the first token of a long prompt can take minutes
      idle_timeout: 4s # vLLM closes idle connections after 5 s
    queue: { length: 1024, timeout: 2m } # used when every server is full
