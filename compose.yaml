# Three machines whose replicas answer as one Redis, on 127.0.0.1:7000 to 7002. See examples/README.md.
# For development only: it has no password and no TLS.
name: ringfort

x-machine: &machine
  build: {context: ., target: ringfort}
  command: [start, --join, "ringfort-1,ringfort-2,ringfort-3", --set, tls-cluster=no]
  healthcheck:
    test: [CMD, /ringfort, admin, status]
    interval: 5s
    start_period: 30s
  # Longer than the setting shutdown-timeout.
  stop_grace_period: 15s

services:
  ringfort-1:
    <<: *machine
    volumes: ["data-1:/data"]
    ports: ["127.0.0.1:7000:6379", "127.0.0.1:27000:26379"]

  ringfort-2:
    <<: *machine
    volumes: ["data-2:/data"]
    ports: ["127.0.0.1:7001:6379", "127.0.0.1:27001:26379"]

  ringfort-3:
    <<: *machine
    volumes: ["data-3:/data"]
    ports: ["127.0.0.1:7002:6379", "127.0.0.1:27002:26379"]

  init:
    build: {context: ., target: ringfort}
    command: [admin, --node, "ringfort-1:6379", init, --single-redis, --if-needed]
    depends_on: [ringfort-1, ringfort-2, ringfort-3]

volumes:
  data-1:
  data-2:
  data-3:
