# A stand-in for the haproxy RPM of Fedora and RHEL, with only the files that a configuration depends on.
Name: haproxy
Version: 1
Release: 1
Summary: Configuration files of HAProxy
License: MIT
BuildArch: noarch

%description
Configuration files of HAProxy.

%install
cd %{buildroot}
mkdir -p etc/haproxy/conf.d etc/sysconfig etc/logrotate.d usr/share/haproxy var/lib/haproxy
cat >etc/haproxy/haproxy.cfg <<EOF
defaults
    mode http
    timeout connect 30s
    timeout client 30s
    timeout server 30s
    errorfile 503 /usr/share/haproxy/503.http
EOF
echo 'OPTIONS=""' >etc/sysconfig/haproxy
echo '# No logs.' >etc/logrotate.d/haproxy
printf 'HTTP/1.0 503 Service Unavailable\r\n\r\n' >usr/share/haproxy/503.http

%files
%dir /etc/haproxy
%dir /etc/haproxy/conf.d
%config(noreplace) /etc/haproxy/haproxy.cfg
%config(noreplace) /etc/sysconfig/haproxy
%config(noreplace) /etc/logrotate.d/haproxy
/usr/share/haproxy
%dir /var/lib/haproxy
