# Three nodes of the development network `dev`, whose funded keys are public.
# docs/operations/README.md says how to start them and make a payment.

x-node: &node
  build: ..
  init: true
  # These are variables and not flags, so that the health check and `docker compose exec` get them too.
  environment:
    PYCHAIN_NETWORK: dev
    # On `dev`, a node otherwise accepts peers only on its container's loopback.
    PYCHAIN_LISTEN: 0.0.0.0
  healthcheck:
    test: [CMD, pychain, chain, info]
    interval: 10s
    timeout: 10s
    start_period: 60s
  # A node stops within 90 seconds, but Compose would kill it after 10.
  stop_grace_period: 100s

# Each node names the nodes above it, so any two stay connected without the third, whatever addresses they get.
services:
  # This node's explorer is at http://127.0.0.1:33701/.
  node1:
    <<: *node
    # A published port leads to the container's address, and not to its loopback.
    command: node --no-live --api-host 0.0.0.0
    ports: ["127.0.0.1:33701:33701"]
    volumes: ["node1:/data"]

  node2:
    <<: *node
    command: node --no-live --connect node1:33700 --mine
    volumes: ["node2:/data"]

  node3:
    <<: *node
    command: node --no-live --connect node1:33700 --connect node2:33700
    volumes: ["node3:/data"]

volumes:
  node1:
  node2:
  node3:
