routes:
  - { pool: fn, key: "{header:a}{header:b}{header:c}{header:d}{header:e}{header:f}{header:g}{header:h}{cookie:x}" }
  - { pool: fn, key: "{header:a}{header:i}{header:j}{header:k}{header:l}{header:m}{header:n}{header:o}{jwt:x}" }
pools:
  fn: { keeps: sessions, nodes: [ "10.0.0.11:8080" ] }
