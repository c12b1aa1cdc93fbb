# shellcheck shell=bash disable=SC2154
# systemd does not start a keepalived that would add a VIP of the running lb.
fresh_machines lb2

is_active() { on lb2 systemctl is-active "$1"; }
# permits LINE: checks that keepalived may start with this file.
permits() {
    echo "$1" | put lb2 /etc/keepalived/keepalived.conf &&
        on lb2 /usr/lib/systemd/system-generators/lb-generator --check-keepalived
}

must "lb is installed" install_lb lb2
printf 'frontend site\n mode http\n timeout client 1m\n bind :8000\n http-request return\n' | put lb2 "$config"
must "lb starts" on lb2 systemctl enable --now lb
must "lb founds a cluster" on lb2 lb cluster init --name lb2 --vip "$vip" --vip fd00::100 --interface eth0 \
    --set "$long_timers"
must "the VIP serves" eventually get "$site"

try "keepalived is started with lb's VIP" no_request_fails start_keepalived lb2 "$vip"
try "  it does not run" fails is_active keepalived
try "  its journal has the reason" eventually shell lb2 "journalctl --unit=keepalived | grep 'lb manages the VIP $vip'"
on lb2 systemctl --quiet enable keepalived
must "the machine reboots with keepalived enabled" reboot_container lb2
try "  it does not run" fails is_active keepalived
must "  the VIP serves" eventually get "$site"
try "keepalived is started with the VIP in an included file" shell lb2 "
    cd /etc/keepalived
    mv keepalived.conf site.vrrp
    echo 'include *.vrrp' >keepalived.conf
    systemctl start keepalived"
try "  it does not run" fails is_active keepalived
try "an address that extends a VIP is another one" permits "{ fd00::100:1 110.0.0.100 } # $vip"
try "a VIP in upper case is the same one" fails permits "{FD00::100/64}"
try "keepalived is started with another VIP" start_keepalived lb2 10.0.0.10
try "  it runs" is_active keepalived
on lb2 systemctl stop keepalived
try "lb is disabled" on lb2 systemctl disable --now lb
try "  keepalived starts with the VIP" start_keepalived lb2 "$vip"
try "  it runs" is_active keepalived
