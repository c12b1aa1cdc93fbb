# The binary is already stripped and the man pages are compressed.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio
# Systems in FIPS mode need SHA-256 digests.
%global _binary_filedigest_algorithm 8
%global _buildhost reproducible
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%define _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm
%global kept /etc/haproxy /etc/sysconfig/haproxy /etc/logrotate.d/haproxy /usr/share/haproxy
%global saved /var/lib/lb-rpm-trigger
%global refused /run/lb.refused

Name: %{lb_name}
Version: %{lb_version}
Release: 1
Summary: HAProxy-compatible load balancer with built-in VIP failover
License: MIT OR Apache-2.0
Group: System Environment/Daemons
Requires: /usr/bin/awk
Requires(pre): /usr/sbin/useradd
Requires(pre): bash, coreutils, findutils, gzip, sed, tar
Recommends: ca-certificates
%if "%{name}" == "lb"
Obsoletes: lb-aws-lc < 0.8
%else
Requires(pre): libssl.so.3()(64bit)
Provides: lb = %{version}-%{release}
Conflicts: lb
%endif

%description
lb runs haproxy.cfg files on a memory-safe engine, reloads them without
a second process, and provides virtual IP (VIP) failover between the nodes
of a Raft cluster.

%install
cp -a "%{lb_root}/." "%{buildroot}"
cd "%{buildroot}/usr/share"
mv zsh/vendor-completions zsh/site-functions
sed -i "1s,/usr/bin/env bash,/bin/bash," doc/lb/examples/deploy
mkdir -p licenses/lb
mv doc/lb/*LICENSE* licenses/lb

%pre
# Refuses to replace the installed lb with one that would not start. This is the last step at which rpm can keep the old
# package. It precedes the unpacking, so the new program is taken from the package's file, which rpm has open.
check_upgrade() {
    for file in /proc/$PPID/fd/*; do
        [ -f "$file" ] && [ "$(od -An -N4 -tx1 "$file")" = " ed ab ee db" ] || continue
        rpm2archive - <"$file" | tar -xz -C "$1" ./usr/sbin/lb ./usr/share/lb/check-upgrade || continue
        "$1/usr/share/lb/check-upgrade" "$1/usr/sbin/lb"
        return
    done
    echo "lb: cannot read the package's file, so the configuration is not checked; run: lb -c -f FILE" >&2
}
rm -f %{refused}
if [ -x /usr/sbin/lb ]; then
    # /tmp and /run may be mounted with noexec.
    work=$(mktemp -d /var/lib/lb-rpm-check.XXXXXX) || exit 1
    trap 'rm -rf "$work"' EXIT
    if ! check_upgrade "$work"; then
        echo $PPID >%{refused}
        exit 1
    fi
fi
getent group haproxy >/dev/null || groupadd -r haproxy
getent passwd haproxy >/dev/null || useradd -r -g haproxy -d /var/lib/haproxy -s /sbin/nologin haproxy

%post
# The haproxy package owns these directories if it is installed. The service is neither enabled nor restarted.
mkdir -p /etc/haproxy /var/lib/haproxy/dev
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :
# Before systemd 249, nothing else starts the forwarder haproxy.service beside a running lb.
! systemctl --quiet is-active lb.service 2>/dev/null || systemctl start lb.service || :
echo %{name} >/run/lb.package || :

%preun
# In an exchange, rpm would erase this package although its successor has refused to be installed.
if grep -qsx $PPID %{refused}; then
    echo %{name} >/run/lb.package
    exit 1
fi
# When lb and lb-openssl replace each other, the new package is already installed and keeps the service.
if [ "$1" -eq 0 ] && ! grep -qsvx %{name} /run/lb.package && command -v systemctl >/dev/null; then
    systemctl --no-reload disable --now lb.service || :
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

# Erasing the haproxy package deletes its files, or renames the edited ones. They are put back for lb.
%triggerun -- haproxy
if [ "$2" -eq 0 ]; then
    # The package also stops haproxy.service, which would stop lb.
    [ ! -d /run/lb-forwarder ] || { touch /run/lb.keep-running && systemctl daemon-reload; } || :
    rm -rf %{saved}
    mkdir -m 700 %{saved} || exit 0
    for path in %{kept}; do
        [ ! -e $path ] || cp -a --parents $path %{saved} || :
    done
fi

%triggerpostun -- haproxy
[ ! -e /run/lb.keep-running ] || { rm /run/lb.keep-running && systemctl daemon-reload; } || :
if [ "$2" -eq 0 ] && [ -d %{saved} ]; then
    echo "lb is installed, so the configuration files of the haproxy package are kept."
    for path in %{kept}; do
        [ ! -e %{saved}$path ] || cp -anT %{saved}$path $path || :
    done
    rm -rf %{saved}
fi

%files
%config(noreplace) /etc/default/lb
%dir /etc/lb
/usr/sbin/*
/usr/lib/systemd/system/*
/usr/lib/systemd/system-generators/*
/usr/share/bash-completion
/usr/share/fish
/usr/share/lb
/usr/share/zsh
%doc /usr/share/man/*/*
%doc /usr/share/doc/lb
%license /usr/share/licenses/lb

%changelog
* %{lb_date} %{packager} - %{version}-%{release}
- The changes are listed in CHANGELOG.md.
