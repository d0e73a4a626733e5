#!/bin/sh
# Written by wsw. crun creates no container while both versions of cgroups have controllers, so it does
# that in a mount namespace with version 1 alone, which the bundle names.
previous=
for word; do
  if [ "$previous" = --bundle ] && [ -L "$word/mount-namespace" ]; then
    exec nsenter "--mount=$word/mount-namespace" crun "$@"
  fi
  previous=$word
done
exec crun "$@"
