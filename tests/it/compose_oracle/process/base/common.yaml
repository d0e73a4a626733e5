services:
  common:
    image: box
    env_file: beside.env
    environment: {INHERITED: parent, OVERRIDDEN: parent}
