# Functions of the scripts that test on another system: test-package, test-installs, test-host and vm.
# Source it after lib.sh. Owns: the cached Debian systems, the packages under test, the command line
# of qemu.
# shellcheck shell=bash disable=SC2154

# Prints the path of a cached archive with a minimal Debian and further packages. Needs root.
# ARCHITECTURE is another one than this machine's, after `scripts/setup-emulation`.
debian_system() { # SUITE PACKAGE…
  local suite=$1 architecture=${ARCHITECTURE:-$(dpkg --print-architecture)} archive mirror
  shift
  archive=$cache/debian-$suite-$architecture-$(echo "$*" | sha256sum | cut -c 1-8).tar
  if ! [ -f "$archive" ]; then
    install_packages mmdebstrap
    say "installing a minimal Debian $suite for $architecture"
    for mirror in $(debian_mirrors); do
      mmdebstrap --quiet --skip=check/qemu --architectures="$architecture" --variant=minbase --format=tar --include="$*" "$suite" "$archive.part" "$mirror" >&2 </dev/null || continue
      mv "$archive.part" "$archive"
      break
    done
    [ -f "$archive" ] || die "cannot install Debian $suite"
  fi
  echo "$archive"
}

# Packs a binary without compression, and prints the path of the Debian package.
quick_package() { # BINARY DIRECTORY
  install_packages binutils
  mkdir -p "$2" && strip -o "$2/wsw" "$1" && PACKAGE_DIR=$2 COMPRESSION=none "$root/scripts/package" "$2/wsw"
}

# Copies a package with a suffix on its version, and optionally with another binary.
repack() { # DEB NEW_DEB SUFFIX [BINARY]
  local tree=$2.tree
  dpkg-deb -R "$1" "$tree"
  sed -i "s/^Version: .*/&$3/" "$tree/DEBIAN/control"
  [ -z "${4:-}" ] || install -m 755 "$4" "$tree/usr/bin/wsw"
  dpkg-deb --root-owner-group -Znone --build "$tree" "$2" >/dev/null
  rm -r "$tree"
}

install_qemu() {
  [ "$(uname -m)" = x86_64 ] || die "the virtual machine is an x86-64 one; run this on such a machine"
  have qemu-system-x86_64 || install_packages qemu-system-x86
  have mke2fs || install_packages e2fsprogs
}

# Turns a directory into a disk image with 2 GiB of free space.
make_disk() { # DIRECTORY IMAGE
  mke2fs -q -t ext4 -O ^has_journal -E root_owner=0:0,lazy_itable_init=1 -d "$1" "$2" "$(($(du -sm "$1" | cut -f 1) + 2048))M"
  rm -rf --one-file-system "$1"
}

# Runs a virtual machine without a network until it powers off or reboots, and prints its console.
# VM_CPUS, VM_MEMORY (MiB) and VM_LIMIT (seconds) configure it.
run_machine() { # KERNEL INITRD KERNEL_ARGUMENTS DISK [QEMU_ARGUMENT…]
  local accel=tcg begin=$SECONDS
  # The device exists even on machines whose CPU does not support virtualization.
  if [ -w /dev/kvm ] && grep -qwE 'vmx|svm' /proc/cpuinfo; then accel=kvm; fi
  say "starting a machine with ${1##*/} ($accel)"
  timeout --foreground "${VM_LIMIT:-3600}" qemu-system-x86_64 -machine "q35,accel=$accel" -cpu max -smp "${VM_CPUS:-2}" -m "${VM_MEMORY:-3072}" \
    -nodefaults -no-user-config -no-reboot -display none -serial stdio -kernel "$1" -initrd "$2" -append "console=ttyS0 quiet panic=-1 $3" \
    -drive "file=$4,if=virtio,format=raw,cache=unsafe" "${@:5}" </dev/null 2>&1 | sed -u 's/\r$//' || true
  say "the machine ran for $((SECONDS - begin)) s"
}
