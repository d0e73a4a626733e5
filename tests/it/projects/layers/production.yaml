services:
  web:
    build: !reset null
    image: web:1
    logging: {driver: local}
    ports: !override ["8080:80"]
---
services:
  worker: {scale: 3}
