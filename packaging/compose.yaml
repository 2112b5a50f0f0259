# Three nodes with TLS on one machine. The first command writes their configurations, certificates
# and the first token into the volume `config`:
#
#   docker compose run --rm init
#   docker compose up --wait
name: brama

x-container: &container
  image: ${BRAMA_IMAGE:-brama:0.15.0}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  restart: unless-stopped
  environment:
    BRAMA_NODE__DATA_DIR: /var/lib/brama/data
    BRAMA_BACKUP__DIR: /var/backups/brama
    # For the health check and `docker compose exec`. Only this node accepts the token.
    BRAMA_ENDPOINTS: 127.0.0.1:7401
    BRAMA_CA: /etc/brama/ca.crt
    BRAMA_TOKEN_FILE: /var/lib/brama/data/owner.token
  healthcheck:
    # A linearizable read, which needs a majority.
    test: [CMD, brama, policy, --timeout, 2s]
    interval: 5s
    timeout: 5s
    start_period: 60s

services:
  init:
    <<: *container
    profiles: [init]
    command: [init, /etc/brama, --host, "node1,node2,node3"]
    volumes: ["config:/etc/brama"]
  node1:
    <<: *node
    command: [serve, --config, /etc/brama/node1.toml]
    ports: ["127.0.0.1:7401:7401"]
    volumes: ["config:/etc/brama:ro", "node1:/var/lib/brama", "backups:/var/backups/brama"]
  node2:
    <<: *node
    command: [serve, --config, /etc/brama/node2.toml]
    ports: ["127.0.0.1:7402:7401"]
    volumes: ["config:/etc/brama:ro", "node2:/var/lib/brama", "backups:/var/backups/brama"]
  node3:
    <<: *node
    command: [serve, --config, /etc/brama/node3.toml]
    ports: ["127.0.0.1:7403:7401"]
    volumes: ["config:/etc/brama:ro", "node3:/var/lib/brama", "backups:/var/backups/brama"]

volumes:
  backups:
  config:
  node1:
  node2:
  node3:
