#!/bin/sh
# Written by wsw. crun creates no container while both versions of cgroups have controllers, so it
# sees version 1 alone. All other mounts keep their propagation.
case " $* " in
*" create "*)
  # shellcheck disable=SC2016
  exec unshare --mount --propagation unchanged sh -c '
    mount -n --make-private /sys/fs/cgroup && umount -n -c /sys/fs/cgroup/unified && exec crun "$@"' crun "$@"
  ;;
esac
exec crun "$@"
