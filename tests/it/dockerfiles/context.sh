#!/bin/sh
# Completes the build context of the cases, in the working directory. The test has made `attributes/`.
set -eu
umask 022
mkdir -p dir/sub/deep dir/empty links/real/in modes/private modes/shared other tree/lib
for name in a.txt b.txt .hidden 'with space' 'x[1]' '!.txt' package.json package-lock.json \
  dir/c.txt dir/d.md dir/sub/e.txt dir/sub/deep/f.md links/real/g links/real/in/h \
  modes/program modes/setuid modes/private/key other/o tree/lib/l; do
  printf %s "$name" >"$name"
done
chmod 750 modes/program dir/sub
chmod 4755 modes/setuid
chmod 600 modes/private/key
chmod 700 modes/private
chmod 3775 modes/shared
ln modes/program modes/same
ln -s real/g links/file
ln -s real links/dir
ln -s /a.txt links/absolute
ln -s ../../../b.txt links/up
ln -s nowhere dangling
ln -s loop loop
pack() { tar --owner=12 --group=34 --numeric-owner --sort=name "$@"; }
pack -cf plain.tar modes links/file links/up
pack -czf packed.tgz other
pack -cf dot.tar -C modes/private .
pack -cf lib.tar -C tree lib
pack -cf capability.tar --xattrs --xattrs-include='*' -C attributes server
pack -cf no-capability.tar -C attributes server
pack -cf - a.txt | head -c 517 >unpadded.tar
printf text | gzip -n >text.gz
