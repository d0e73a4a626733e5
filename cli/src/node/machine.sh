#!/bin/sh
# The steps of `wsw node add` on the new machine, as root. machine.rs sends this file with each one.
set -eu
PATH=$PATH:/usr/sbin:/sbin

facts() {
  echo "system=$(uname -s)"
  echo "cpu=$(uname -m)"
  echo "bits=$(getconf LONG_BIT 2>/dev/null)"
  echo "kernel=$(uname -r)"
  echo "time=$(date +%s)"
  [ ! -d /run/systemd/system ] || echo systemd=yes
  # Each system can have the other's program, too; its own knows the installed files.
  if dpkg -S /usr/bin/env >/dev/null 2>&1; then
    echo format=deb
    ! dpkg -S /usr/bin/wsw >/dev/null 2>&1 || echo packaged=yes
  elif command -v rpm >/dev/null; then
    echo format=rpm
    ! rpm -qf /usr/bin/wsw >/dev/null 2>&1 || echo packaged=yes
  fi
  ! wsw version 2>/dev/null | grep -q 'BuiltWithout:.*manager' || echo worker_only=yes
  echo "version=$(wsw version --format '{{.Server.Version}}' 2>/dev/null)"
  ! systemctl -q is-active wsw.service 2>/dev/null || echo unit=active
  # Every release's unit has this command, and no variables or user.
  ! grep -sE '^[[:space:]]*(Exec|Environment|User)' /etc/systemd/system/wsw.service |
    grep -qvxE 'ExecStart=[^ ]*/wsw daemon( -H fd://)?' || echo edited_unit=yes
}

# Version 0.1.0 cannot pass its API through ssh, so the machine's own client asks.
membership() {
  wsw info --format 'state={{.Swarm.LocalNodeState}}
node={{.Swarm.NodeID}}'
}

# Writes standard input to a file in a new directory, and checks its digest.
receive() { # NAME SHA256
  work=$(mktemp -d /var/tmp/wsw.XXXXXX)
  trap 'rm -rf "$work" /usr/bin/wsw.new' EXIT
  # apt reads files as a user of its own.
  chmod 755 "$work"
  cd "$work"
  cat >"$1"
  echo "$2  $1" | sha256sum -c >/dev/null
}

# A new machine often installs its own updates first, and holds apt's locks meanwhile.
LOCK_SECONDS=600

# apt itself does not wait for the lock of its lists.
update_lists() {
  for _ in $(seq $((LOCK_SECONDS / 5))); do
    LC_ALL=C apt-get -q update 2>&1 | grep -q 'Could not get lock' || return 0
    sleep 5
  done
}

install_deb() { # SHA256
  receive wsw.deb "$1"
  export DEBIAN_FRONTEND=noninteractive
  # apt adds the programs that containers need, if it reaches a mirror.
  command -v wsw >/dev/null || update_lists
  apt-get -qy -o DPkg::Lock::Timeout=$LOCK_SECONDS install ./wsw.deb || dpkg -i wsw.deb
  systemctl start wsw.service
}

install_rpm() { # SHA256
  receive wsw.rpm "$1"
  # dnf adds the programs that containers need, if it reaches a mirror.
  dnf -qy install ./wsw.rpm || rpm -U --replacepkgs wsw.rpm
  systemctl start wsw.service
}

install_files() { # SHA256
  receive wsw.tar "$1"
  tar -xf wsw.tar
  install -m 755 wsw /usr/bin/wsw.new
  # Nothing is replaced by a binary that does not run here.
  /usr/bin/wsw.new --version
  mv /usr/bin/wsw.new /usr/bin/wsw
  # A unit that differs stays as a numbered copy, which systemd ignores.
  install -C --backup=numbered -m 644 wsw.service wsw.socket wsw-docker.socket /etc/systemd/system/
  install -D -m 644 wsw.sysusers /etc/sysusers.d/wsw.conf
  systemd-sysusers
  systemctl daemon-reload
  systemctl enable wsw.socket wsw.service
  systemctl restart wsw.service
}

"$@"
