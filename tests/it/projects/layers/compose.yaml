# `include`, `extends`, profiles and the files that override this one.
include:
  - included/compose.yaml
services:
  web:
    extends: {file: base/services.yaml, service: app}
    cap_add: [B, C]
    depends_on: [db]
    dns: !override [192.0.2.2]
    environment: {B: web, C: !reset null}
    logging: {driver: syslog, options: {tag: web}}
    ports: ["80:80", "443:443"]
    volumes: ["./own:/data", "./more:/more"]
  plain:
    extends: {file: base/services.yaml, service: app}
    ports: ["81:80"]
  worker:
    extends: plain
    command: work
    ports: !reset []
  debug: {image: debug, profiles: [debug]}
