# Roost in front of three containers of an application. README.md has the commands.
services:
  roost:
    image: roost
    build: { context: ../.., dockerfile: packaging/Dockerfile }
    command: [ serve, --config, /etc/roost/roost.yaml ]
    ports:
      - "8080:8080"
      - "127.0.0.1:7070:7070" # the web page; keep it on 127.0.0.1, because it has no TLS
    volumes:
      - ./roost.yaml:/etc/roost/roost.yaml:ro
      - state:/var/lib/roost
    environment: { DOCKER_HOST: "tcp://docker-api:2375" }
    networks: [ default, docker-api ]
    depends_on: { docker-api: { condition: service_healthy } }
    stop_grace_period: 30s # Roost drains for up to 25 s
    restart: unless-stopped

  # Docker's socket gives the power of root, so only this container has it. It lets Roost list containers, and nothing else.
  docker-api:
    image: roost
    build: { context: ../.., dockerfile: packaging/Dockerfile }
    command: [ serve, --config, /etc/roost/roost.yaml, --drain, 1s ]
    volumes:
      - ./docker.yaml:/etc/roost/roost.yaml:ro
      - /var/run/docker.sock:/var/run/docker.sock
    # Roost does not run as root, so it needs the socket's group.
    group_add: [ "${DOCKER_GID:?set it to the output of: stat -c %g /var/run/docker.sock}" ]
    networks: [ docker-api ]
    restart: unless-stopped

  app:
    image: traefik/whoami # responds with its container's host name, on port 80
    labels: { roost.pool: app }
    deploy: { replicas: 3 }
    restart: unless-stopped

networks:
  docker-api: { internal: true }

volumes:
  state:
