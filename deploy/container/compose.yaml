# Three nodes on one machine, each with a volume of its own:
#   docker compose -f deploy/container/compose.yaml up --build
#   docker compose -f deploy/container/compose.yaml exec n1 coordctl status
# They all fail with that machine. In production, run one node on each of three machines.
name: coord

x-node: &node
  image: coord
  # n1 builds the image for all three. An image of this name in a registry is somebody else's.
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 15s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  environment:
    COORD_CONFIG: /etc/coord/cluster.toml

services:
  n1:
    <<: *node
    build:
      context: ../..
      dockerfile: deploy/container/Dockerfile
    command: [--config, /etc/coord/cluster.toml, --node, n1]
    ports: ["127.0.0.1:7101:7101", "127.0.0.1:7201:7201"]
    volumes: ["./cluster.toml:/etc/coord/cluster.toml:ro", "n1:/var/lib/coord"]
  n2:
    <<: *node
    command: [--config, /etc/coord/cluster.toml, --node, n2]
    ports: ["127.0.0.1:7102:7101", "127.0.0.1:7202:7201"]
    volumes: ["./cluster.toml:/etc/coord/cluster.toml:ro", "n2:/var/lib/coord"]
  n3:
    <<: *node
    command: [--config, /etc/coord/cluster.toml, --node, n3]
    ports: ["127.0.0.1:7103:7101", "127.0.0.1:7203:7201"]
    volumes: ["./cluster.toml:/etc/coord/cluster.toml:ro", "n3:/var/lib/coord"]

volumes:
  n1:
  n2:
  n3:
