# Three replicas that answer as one Redis, on 127.0.0.1:7000 to 7002. See examples/README.md.
name: ringfort

services:
  ringfort-1:
    build: {context: ., target: ringfort}
    command: [serve, --config, /etc/ringfort/node.toml]
    volumes:
      - ./examples/compose/node-1.toml:/etc/ringfort/node.toml:ro
      - data-1:/data
    ports: ["127.0.0.1:7000:6379", "127.0.0.1:27000:26379"]
    healthcheck: &healthcheck
      test: [CMD, /ringfort, admin, --node, "127.0.0.1:16379", status]
      interval: 5s
      start_period: 30s
    # Longer than the setting shutdown-timeout.
    stop_grace_period: 15s

  ringfort-2:
    build: {context: ., target: ringfort}
    command: [serve, --config, /etc/ringfort/node.toml]
    volumes:
      - ./examples/compose/node-2.toml:/etc/ringfort/node.toml:ro
      - data-2:/data
    ports: ["127.0.0.1:7001:6379", "127.0.0.1:27001:26379"]
    healthcheck: *healthcheck
    stop_grace_period: 15s

  ringfort-3:
    build: {context: ., target: ringfort}
    command: [serve, --config, /etc/ringfort/node.toml]
    volumes:
      - ./examples/compose/node-3.toml:/etc/ringfort/node.toml:ro
      - data-3:/data
    ports: ["127.0.0.1:7002:6379", "127.0.0.1:27002:26379"]
    healthcheck: *healthcheck
    stop_grace_period: 15s

volumes:
  data-1:
  data-2:
  data-3:
