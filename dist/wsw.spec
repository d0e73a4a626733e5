# The RPM package. `scripts/package` defines the macros, and has written the files to the directory `tree`.

# The binary is finished, and may be for another architecture.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm
# The same binary gives the same package.
%global _buildhost wsw.invalid
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: %{own_name}
Version: %{own_version}
Release: 1
Summary: %{own_summary}
License: Apache-2.0
AutoReqProv: no
Conflicts: %{other_name}
Requires: glibc >= %{glibc}, systemd
Recommends: (containerd or containerd.io), (crun or runc), nftables, iproute, ca-certificates, restic, git-core, openssh-clients

%description
%{own_description}

%install
cp -a %{tree}/. %{buildroot}
touch %{buildroot}/usr/libexec/wsw/variant-%{name}

# $1 is the number of installed versions after the transaction. An upgrade restarts only the daemon:
# its socket and its tasks stay.
%post
systemd-sysusers wsw.conf
# A change of the variant is an upgrade.
if [ -e /usr/libexec/wsw/variant-%{other_name} ]; then set -- 2; fi
if [ "$1" = 1 ]; then systemctl -q enable wsw.socket wsw.service || :; fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || :
  if [ "$1" = 1 ]; then systemctl restart wsw.service || :; else systemctl try-restart wsw.service || :; fi
fi

# $1 is 0 also when the other variant replaces this one. That has installed its files by then.
%preun
if [ "$1" = 0 ] && [ ! -e /usr/libexec/wsw/variant-%{other_name} ]; then
  systemctl -q disable wsw.socket wsw-docker.socket wsw.service || :
  /usr/libexec/wsw/stop-node remove
fi

%postun
if [ -d /run/systemd/system ]; then systemctl daemon-reload || :; fi

%files
/usr/bin/wsw
/usr/lib/systemd/system/*
/usr/lib/sysusers.d/wsw.conf
/usr/libexec/wsw
/usr/share/bash-completion/completions/wsw
/usr/share/fish/vendor_completions.d/wsw.fish
/usr/share/zsh/site-functions/_wsw
%doc /usr/share/doc/%{name}
%doc /usr/share/man/man1/wsw.1.gz
