services:
  included:
    image: box
    deploy: {update_config: {monitor: 100ms}}
    env_file: inner.env
    environment: {WORD: "${WORD}"}
