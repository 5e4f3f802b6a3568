# scripts/release/build-packages fills in the variables. The files are packed as they are, so that both packages hold the same binary.
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w1.xzdio

Name: peer
Version: $VERSION
Release: $REVISION
Summary: Cross-site MySQL replication
License: Apache-2.0
Packager: $MAINTAINER
AutoReqProv: no
Requires(post): /usr/sbin/useradd, /usr/bin/getent, /usr/bin/install

%description
$SUMMARY.

%install
cp -a "%{tree}/." "%{buildroot}"

%post
set -e
$HOOKS
after_install

%preun
$HOOKS
if [ "$1" = 0 ]; then before_removal; fi

%postun
$HOOKS
if [ "$1" = 0 ]; then after_removal; fi

%files
%dir /etc/peer
%config(noreplace) /etc/peer/cluster.toml
/usr/bin/peer
/usr/lib/systemd/system/peer.service
/usr/share/bash-completion/completions/peer
/usr/share/fish/vendor_completions.d/peer.fish
/usr/share/zsh/*/_peer
%doc /usr/share/doc/peer
%doc /usr/share/man/man1/*
