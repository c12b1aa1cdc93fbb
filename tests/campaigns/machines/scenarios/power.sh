# shellcheck shell=bash disable=SC2154
# Reboots, kills and freezes the holder's machine, steps its clock, and invokes its OOM killer.
need_cluster
need_guest

fails_over() { "$@" && eventually served_by 'lb[23]'; }
step_clock() { on lb1 date --set "$1" && sleep 10; }

kill_worker() {
    local worker
    worker=$(on lb1 lb ctl show info | sed -n 's/^Pid: //p')
    shell lb1 "echo 1000 >/proc/$worker/oom_score_adj; echo f >/proc/sysrq-trigger" &&
        eventually shell lb1 "dmesg | grep 'Killed process $worker '"
}

try "the clock steps forward" goes_unnoticed step_clock "1 hour"
try "the clock steps back" goes_unnoticed step_clock "1 hour ago"

try "the OOM killer ends the worker" session_survives protected client_is_reset kill_worker
return_vip

freeze() { fails_over qemu stop && sleep 30; }
thaw() { qemu cont && is_healthy; }
try "the holder freezes for 30 s" session_survives protected client_is_reset freeze
try "  its return disturbs no client" session_survives plain hands_over thaw
return_vip

for command in reboot poweroff; do
    try "the holder runs $command" hands_over shut_down $command
    must "  it boots" no_request_fails power_on
    return_vip
done

printf '%s\n' '[Match]' Name=eth0 '[Network]' DHCP=ipv4 IPv6AcceptRA=no | put lb1 /etc/systemd/network/dhcp.network
printf '%s\n' '[Service]' TimeoutStartSec=5 | put lb1 /etc/systemd/system/systemd-networkd-wait-online.service.d/short.conf
on lb1 sync /etc/systemd --file-system
try "the holder loses power" session_survives protected client_is_reset fails_over power_cut
must "  it boots while its DHCP server is down" power_on
try "  it has no address" shell lb1 "! ip address | grep -F 10.0.0.1/"
dnsmasq --no-daemon --conf-file=/dev/null --port=0 --interface=lan --leasefile-ro --dhcp-range=10.0.0.0,static \
    --dhcp-host=52:54:00:00:00:01,10.0.0.1 --dhcp-option=option:router,10.0.0.254 2>/dev/null &
dhcp_server=$!
trap 'kill $dhcp_server' EXIT
return_vip
try "the holder renews its DHCP lease" goes_unnoticed on lb1 networkctl renew eth0
shell lb1 "rm /etc/systemd/network/dhcp.network; networkctl reload"
