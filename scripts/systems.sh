# Functions of the scripts that test on another system: test-package, test-installs, test-host, test-mixed, vm.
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
    # The machine's mirrors come with the machine's rules for the age of their lists.
    for mirror in $(debian_mirrors); do
      mmdebstrap --quiet --skip=check/qemu --aptopt="$(apt-config dump Acquire::Check-Valid-Until | grep . || echo //)" \
        --architectures="$architecture" --variant=minbase --format=tar --include="$*" "$suite" "$archive.part" "$mirror" >&2 </dev/null || continue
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
  have cpio || install_packages cpio
  have mke2fs || install_packages e2fsprogs
}

# Turns a directory into a disk image with 2 GiB of free space.
make_disk() { # DIRECTORY IMAGE
  mke2fs -q -t ext4 -O ^has_journal -E root_owner=0:0,lazy_itable_init=1 -d "$1" "$2" "$(($(du -sm "$1" | cut -f 1) + 2048))M"
  rm -rf --one-file-system "$1"
}

# Prints an initial RAM file system, which mounts the first disk and runs a command on it.
make_initrd() { # BUSYBOX MODULE_DIRECTORY COMMAND
  local tree module file order=()
  tree=$(mktemp -d)
  mkdir "$tree"/{bin,dev,new,modules}
  cp "$1" "$tree/bin/busybox"
  # Each module comes after its dependencies. One that is built into the kernel has no line.
  for module in virtio_pci virtio_blk crc32c_generic ext4; do
    for file in $(sed -n "\|/$module\.ko:|s/://p" "$2/modules.dep" | tr ' ' '\n' | tac); do
      [ -e "$tree/modules/${file##*/}" ] || { cp "$2/$file" "$tree/modules/" && order+=("${file##*/}"); }
    done
  done
  cat >"$tree/init" <<END
#!/bin/busybox sh
for name in ${order[*]}; do /bin/busybox insmod /modules/\$name || exit 1; done
/bin/busybox mount -t devtmpfs dev /dev
for try in 1 2 3 4 5 6 7 8 9; do [ -b /dev/vda ] || /bin/busybox sleep 1; done
/bin/busybox mount -t ext4 /dev/vda /new || exit 1
exec /bin/busybox switch_root /new $3
END
  chmod 755 "$tree/init"
  (cd "$tree" && find . | cpio -o -H newc --quiet | gzip -1)
  rm -r "$tree"
}

# Runs a virtual machine without a network until it powers off or reboots, and prints its console.
# VM_CPUS, VM_MEMORY (MiB), VM_LIMIT (seconds) and ARCHITECTURE configure it.
run_machine() { # KERNEL INITRD KERNEL_ARGUMENTS DISK [QEMU_ARGUMENT…]
  local accel=tcg begin=$SECONDS console=ttyAMA0 qemu arguments=$3 cpus=${VM_CPUS:-2}
  case ${ARCHITECTURE:-amd64} in
    amd64)
      qemu=(qemu-system-x86_64 -machine q35 -cpu max) console=ttyS0
      # The device exists even on machines whose CPU does not support virtualization.
      if [ -w /dev/kvm ] && grep -qwE 'vmx|svm' /proc/cpuinfo; then accel=kvm; fi
      ;;
    # The CPUs of Raspberry Pi 4 and 2.
    arm64) qemu=(qemu-system-aarch64 -machine virt -cpu cortex-a72) ;;
    armhf) qemu=(qemu-system-arm -machine "virt,highmem=off" -cpu cortex-a7) ;;
    # The self-test of this module crashes the kernel's thread on the emulated CPU, and udev waits for it.
    s390x) qemu=(qemu-system-s390x -machine s390-ccw-virtio -cpu max) console=ttysclp0 arguments+=" module_blacklist=chacha_s390" ;;
  esac
  # The emulator translates a program again for each new address, and indirect jumps are its slowest part.
  [ $accel = kvm ] || arguments="norandmaps mitigations=off $arguments"
  # For a single CPU qemu leaves out atomic operations, although devices run in another thread.
  [ "$cpus" != 1 ] || cpus=1,maxcpus=2
  say "starting a machine with ${1##*/} ($accel)"
  timeout --foreground "${VM_LIMIT:-3600}" "${qemu[@]}" -accel $accel -smp "$cpus" -m "${VM_MEMORY:-3072}" \
    -nodefaults -no-user-config -no-reboot -display none -serial stdio -kernel "$1" -initrd "$2" -append "console=$console quiet panic=-1 $arguments" \
    -drive "file=$4,if=virtio,format=raw,cache=unsafe" "${@:5}" </dev/null 2>&1 | sed -u 's/\r$//' || true
  say "the machine ran for $((SECONDS - begin)) s"
}
