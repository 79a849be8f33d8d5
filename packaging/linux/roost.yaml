# Roost reloads this file when it changes. 'roost check /etc/roost/roost.yaml' checks it for errors.
# Every setting is in /usr/share/doc/roost/reference/settings.md.

listeners:
  web: { address: ":8080" }

routes:
  # All requests with one key go to the same few nodes. Other keys: header:X-Org, cookie:session, "{path[1]}"
  - { name: all, key: path, pool: app }

pools:
  app:
    # List your servers here, or run: roost nodes add 10.0.0.11:9001
    # Until then every request gets a 503.
    nodes: []

# For Prometheus; /usr/share/roost has alert rules and a dashboard.
# admin: { metrics_listen: ":9070" }
