cluster: ${CLUSTER}
listeners:
  web: { address: ":${PORT:-80a}" }
log: { access: "${}", level: "${unclosed", format: "x$${y}" }
pools:
  fn: { nodes: [ "${NODE}" ], homes: "${HOMES}" }
