services:
  app:
    build: {target: app}
    cap_add: [A, B]
    command: [serve, all]
    dns: 192.0.2.1
    environment: {A: base, B: base, C: base}
    healthcheck: {test: [CMD, check], interval: 1s}
    volumes: ["./files:/files", "./data:/data"]
