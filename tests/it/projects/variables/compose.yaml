# Interpolation, and the grammar of files with variables.
name: Shop.${PLAIN:-none}
services:
  web:
    image: web:${TAG:-latest}
    env_file: [.env, {path: missing.env, required: false}, {path: other.env, format: raw}]
    label_file: other.env
    environment:
      PLAIN: wins
      DEFAULTS: ${UNSET-a} ${UNSET:-b} ${EMPTY-c} ${EMPTY:-d} ${PLAIN:-e}
      ALTERNATIVES: ${UNSET+a} ${EMPTY+b} ${EMPTY:+c} ${PLAIN:+d}
      REQUIRED: ${EMPTY?a} ${PLAIN:?b}
      NESTED: ${UNSET:-${UNSET:-${FROM_SHELL}}-x} ${PLAIN}}
      BRACES: '${UNSET:-{"a": {"b": 1}}}'
      DOLLARS: $$PLAIN $$$PLAIN $PLAIN.x $UNSET $5 5$
      PROJECT: $COMPOSE_PROJECT_NAME
