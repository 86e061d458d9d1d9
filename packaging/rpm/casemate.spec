# Splits the tree that packaging/dist staged into the same packages as packaging/debian.
%bcond_without servers

# The programs are already stripped.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
# The module is loaded by its path.
%global __provides_exclude_from ^/(usr/lib/casemate|usr/lib64|opt/cloudhsm)/
%global _buildhost reproducible
%global source_date_epoch_from_changelog 0
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

%global units /usr/lib/systemd/system
%global if_systemd [ ! -d /run/systemd/system ] ||

Name: casemate
Version: %{release_version}
Release: 1
Summary: Open cloud HSM
License: Apache-2.0

%description
An open cloud HSM.

%install
cp -a "%{tree}/." "%{buildroot}"
mv "%{buildroot}/usr/share/zsh/vendor-completions" "%{buildroot}/usr/share/zsh/site-functions"
mv "%{buildroot}"/usr/lib/*-linux-gnu "%{buildroot}/usr/lib64"
for link in "%{buildroot}"/usr/lib64/*/*.so; do ln -sf ../../lib/casemate/libcasemate_openssl.so "$link"; done

%package client
Summary: Open cloud HSM - command line, PKCS#11 module and OpenSSL provider

%description client
The casemate command, the PKCS#11 module with its p11-kit registration and
headers, OpenSSL's provider and engine, the backup services and the manual.

%preun client
[ "$1" != 0 ] || %{if_systemd} systemctl disable --now casemate-audit-export.timer casemate-backup.timer casemate-backup-follow.service || :

%files client
%dir /etc/casemate
%{units}/casemate-audit-export.*
%{units}/casemate-backup*
/usr/bin/casemate
/usr/include/casemate*
/usr/lib/casemate
/usr/lib64/*/casemate.so
/usr/share/bash-completion/completions/*
/usr/share/casemate-client
/usr/share/doc/casemate
/usr/share/fish/vendor_completions.d/*
/usr/share/man/man1/*
/usr/share/p11-kit/modules/*
/usr/share/zsh/site-functions/*

%package cloudhsm-compat
Summary: Open cloud HSM - AWS CloudHSM's paths and the JCE provider
Requires: casemate-client = %{version}-%{release}
Conflicts: cloudhsm-cli, cloudhsm-dyn, cloudhsm-jce, cloudhsm-openssl-provider, cloudhsm-pkcs11

%description cloudhsm-compat
The programs, libraries, headers and jars under /opt/cloudhsm, and OpenSSL's
provider and engine "cloudhsm", for what was written for AWS CloudHSM.

%files cloudhsm-compat
/opt/cloudhsm
/usr/lib64/*/cloudhsm.so
/usr/share/java/*

%if %{with servers}
%package hsmd
Summary: Open cloud HSM - HSM daemon
Requires: casemate-client = %{version}-%{release}
Requires(post): systemd
Recommends: tpm2-tss

%description hsmd
One member of an HSM cluster, and the Prometheus exporter. Nothing starts until
"casemate setup hsm" is run. Removing the package keeps the keys.

%post hsmd
systemd-sysusers casemate.conf
%{if_systemd} systemctl daemon-reload || :

%preun hsmd
[ "$1" != 0 ] || %{if_systemd} systemctl disable --now casemate-hsmd.service casemate-standby.service casemate-exporter.service || :
[ "$1" != 0 ] || %{if_systemd} systemctl stop 'casemate-standby@*.service' || :
[ "$1" != 0 ] || %{if_systemd} systemctl disable casemate-standby@.service || :

%files hsmd
%dir /etc/casemate/pool
%{units}/casemate-exporter.service
%{units}/casemate-hsmd.service
%{units}/casemate-standby.service
%{units}/casemate-standby@.service
/usr/bin/casemate-exporter
/usr/bin/casemate-hsmd
/usr/lib/sysusers.d/casemate.conf
/usr/share/casemate

%package cloud
Summary: Open cloud HSM - control plane
Requires: casemate-hsmd = %{version}-%{release}
Requires: ca-certificates
Requires(post): systemd

%description cloud
Serves the cloudhsmv2 and KMS APIs to unmodified AWS clients.

%post cloud
systemd-sysusers casemate-cloud.conf
%{if_systemd} systemctl daemon-reload || :
[ "$1" = 1 ] || %{if_systemd} systemctl try-restart --no-block casemate-cloud.service || :

%preun cloud
[ "$1" != 0 ] || %{if_systemd} systemctl disable --now casemate-cloud.service casemate-relay.service casemate-unseal.service || :

%files cloud
%{units}/casemate-cloud.service
%{units}/casemate-relay.service
%{units}/casemate-unseal.service
/usr/bin/casemate-cloud
/usr/lib/sysusers.d/casemate-cloud.conf
/usr/share/casemate-cloud

%package gateway
Summary: Open cloud HSM - KMIP server and XKS proxy
Requires: casemate-client = %{version}-%{release}
Requires(post): systemd

%description gateway
Serves a cluster's keys to KMIP clients, and to AWS KMS as an external key
store.

%post gateway
systemd-sysusers casemate-gateway.conf
%{if_systemd} systemctl daemon-reload || :
[ "$1" = 1 ] || %{if_systemd} systemctl try-restart --no-block casemate-gateway.service || :

%preun gateway
[ "$1" != 0 ] || %{if_systemd} systemctl disable --now casemate-gateway.service || :

%files gateway
%{units}/casemate-gateway.service
/usr/bin/casemate-gateway
/usr/lib/sysusers.d/casemate-gateway.conf
/usr/share/casemate-gateway
%endif
