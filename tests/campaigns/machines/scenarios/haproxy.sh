# shellcheck shell=bash disable=SC2154
# Replaces a running HAProxy with lb and then with lb-as-haproxy, and reboots after each step.
site=http://10.0.0.1:8000
fresh_machines lb1
need_guest

# runs UNIT BINARY: checks the unit's main process, and that the site is up.
runs() { shell lb1 "[ /proc/\$(systemctl show --value --property=MainPID $1)/exe -ef $2 ]" && eventually get "$site"; }

must "HAProxy serves the site" install_haproxy lb1
must "lb is installed" no_request_fails install_lb lb1
try "lb replaces HAProxy" no_request_fails on lb1 lb-bridge systemctl start lb
must "lb is enabled instead" shell lb1 "systemctl disable haproxy; systemctl enable lb"
must "the machine reboots" reboot_guest
try "  lb serves the site" runs lb /usr/sbin/lb

try "HAProxy replaces lb" no_request_fails on lb1 lb-bridge sh -c \
    "systemctl disable --now lb && systemctl enable --now haproxy"
try "lb-as-haproxy replaces HAProxy" no_request_fails shell lb1 "lb-bridge apt-get install -y /packages/lb-as-haproxy_*.deb"
try "HAProxy is purged" no_request_fails on lb1 apt-get purge -y haproxy
must "the machine reboots" reboot_guest
try "  lb serves the site as haproxy" runs haproxy /usr/sbin/lb
try "  it reloads" no_request_fails on lb1 systemctl reload haproxy
