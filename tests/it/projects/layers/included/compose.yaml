services:
  db:
    image: db:${VERSION}
    environment: [VERSION]
    volumes: ["./init:/init:ro", "rows:/rows"]
volumes: {rows: }
