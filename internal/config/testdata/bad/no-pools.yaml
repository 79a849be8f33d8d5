listeners:
  web: { address: ":80" }
