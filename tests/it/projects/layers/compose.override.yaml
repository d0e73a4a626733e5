services:
  web:
    build: {args: [MODE=development]}
    healthcheck: {test: other, retries: 2}
    logging: {options: {syslog-facility: user}}
    ports: ["80:80", "9229:9229"]
