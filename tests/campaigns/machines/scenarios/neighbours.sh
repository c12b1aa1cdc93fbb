# shellcheck shell=bash disable=SC2154
# Restarts the holder's logging and network services.
need_cluster

is_logged() { get "$site/$1" && on lb1 grep "/$1" /var/log/haproxy.log; }
must "the manual's rsyslog commands run" shell lb1 \
    "$(manual monitoring.md '^## rsyslog and the journal' | sed '1,/^```sh/d')"
return_vip
try "  requests are logged" eventually is_logged first
try "logrotate runs" goes_unnoticed on lb1 logrotate --force /etc/logrotate.d/haproxy
try "  requests are logged" eventually is_logged rotated
for unit in rsyslog systemd-journald; do
    try "$unit restarts" goes_unnoticed on lb1 systemctl restart $unit
    try "  requests are logged" eventually is_logged $unit
done

try "systemd-networkd restarts" goes_unnoticed on lb1 systemctl restart systemd-networkd

# Without this file, NetworkManager resets the host name.
echo lb1 | put lb1 /etc/hostname
must "NetworkManager takes over the interface" shell lb1 "
    systemctl stop systemd-networkd.socket systemd-networkd
    systemctl start NetworkManager
    nmcli connection add type ethernet con-name lan ifname eth0 ip4 10.0.0.1/24 gw4 10.0.0.254 ipv6.method link-local
    nmcli connection up lan"
return_vip
try "NetworkManager restarts" goes_unnoticed shell lb1 "systemctl restart NetworkManager; nm-online --wait-for-startup"
must "systemd-networkd takes it back" shell lb1 "systemctl stop NetworkManager; systemctl start systemd-networkd"
# That can leave the machine without a route, so the next scenario starts afresh.
forget_cluster
