# shellcheck shell=bash disable=SC2154
# Upgrades three nodes with a VIP from the Debian package of 0.8, by the steps in docs/upgrading.md,
# and then a single node. No request may fail.
old=/lab/releases/0.8

admin() { echo "$2" | on "$1" socat -t 60 - /run/haproxy/admin.sock; }
# shows NODE COMMAND PATTERN: checks the response to a runtime API command.
shows() { admin "$1" "$2" | grep -E "$3"; }
field() { admin "$1" "show cluster" | sed -nE "s/^$2: (lb.).*/\1/p"; }
runs_installed_binary() { on "$1" cmp /usr/sbin/lb "/proc/$(on "$1" systemctl show --value --property=MainPID lb)/exe"; }
runs_new_version() { runs_installed_binary "$1" && on "$1" lb ctl show version; }

upgrade() {
    admin "$1" "cluster maintenance on $1" &&
        eventually shows "$1" "show cluster" "^maintenance: $1" &&
        on "$1" systemctl stop lb &&
        install_lb "$1" /packages &&
        on "$1" systemctl start lb &&
        eventually shows "$1" "show cluster" "^node: $1, follower" &&
        eventually shows "$1" "show cluster" "^quorum: yes" &&
        on "$1" lb ctl cluster maintenance off "$1"
}

fresh_machines "${nodes[@]}"
on lb2 "$old/lb" cluster keygen /srv/keys "${nodes[@]}" >/dev/null
for node in "${nodes[@]}"; do
    must "$node has the previous package" install_lb "$node" "$old"
    on lb2 tar -C /srv/keys -c . | shell "$node" "mkdir -p /etc/lb; tar -C /etc/lb -xm"
    put "$node" "$config" <tests/campaigns/machines/upgrade.cfg
    printf 'NODE=%s\nEXTRAOPTS="-S /run/lb-master.sock -L %s"\n' "$node" "$node" | on "$node" tee -a /etc/default/lb >/dev/null
done
for node in "${nodes[@]}"; do
    try "$node starts" on "$node" systemctl enable --now lb
done
try "the VIP serves" eventually get "$site"
for node in "${nodes[@]}"; do
    must "$node has joined" within 300 shows "$node" "show cluster" "^quorum: yes"
done
admin lb2 "disable server web/broken; set table web key kept data.gpc0 7" | grep .
has_state() { shows "$1" "show stat" "^web,broken,.*MAINT" && shows "$1" "show table web" "key=kept .*gpc0=7"; }
for node in "${nodes[@]}"; do
    must "$node has the runtime changes" eventually has_state "$node"
done

leader=$(field lb1 leader)
for node in $(printf '%s\n' "${nodes[@]}" | grep -vx "$leader") "$leader"; do
    try "$node is upgraded under load" no_request_fails upgrade "$node"
    try "$node runs the new version" runs_new_version "$node"
    try "$node is still enabled" on "$node" systemctl is-enabled lb
    try "$node has kept the runtime changes" eventually has_state "$node"
done
try "the cluster is healthy" eventually on lb1 lb cluster status
holder=$(field lb1 holder)
try "the holder reloads under load" no_request_fails on "$holder" systemctl reload lb
on lb1 sh -c "sed 's/client 30s/client 31s/' $config >/tmp/pushed.cfg"
try "a configuration is pushed under load" no_request_fails on lb1 lb cluster push --watch 1 /tmp/pushed.cfg
try "lb-bridge refuses a cluster node under load" no_request_fails fails on "$holder" lb-bridge true
try "the VIP's guard is untouched" fails grep "guard was lost" <(on "$holder" journalctl --unit=lb)
try "the cluster is still healthy" eventually on "$holder" lb cluster status

# Without a cluster, the old process keeps running under the new package until lb-bridge restarts it.
for node in "${nodes[@]}"; do
    on "$node" systemctl stop lb
done
site=http://10.0.0.2:8000
on lb2 sed -i '/^cluster/,/^$/d; s/10.0.0.100//; s/ cluster-write//; s/:8002/:8001/' /etc/haproxy/haproxy.cfg
try "a single node is downgraded" install_lb lb2 "$old"
try "the previous version starts" on lb2 systemctl start lb
try "it reloads under its own unit" on lb2 systemctl reload lb
admin lb2 "disable server web/broken" >/dev/null
try "the package is upgraded under load" no_request_fails install_lb lb2 /packages
try "the old process reloads under the new unit" no_request_fails on lb2 systemctl reload lb
try "lb-bridge restarts it under load" no_request_fails on lb2 lb-bridge systemctl restart lb
try "it runs the new version" runs_new_version lb2
try "lb-bridge downgrades it under load" no_request_fails on lb2 lb-bridge sh -c \
    "apt-get install -y --allow-downgrades $old/lb_*.deb && systemctl restart lb"
try "it runs the previous version" runs_installed_binary lb2
try "the server is still in maintenance" shows lb2 "show stat" "^web,broken,.*MAINT"
try "lb-openssl replaces the previous version" on lb2 sh -c "apt-get install -y --purge /packages/lb-openssl_*.deb"
try "the service runs lb-openssl" runs_new_version lb2
try "the service is still enabled" on lb2 systemctl is-enabled lb

on lb2 systemctl --quiet disable --now lb
try "the previous lb-as-haproxy is installed" on lb2 sh -c "apt-get install -y $old/lb_*.deb $old/lb-as-haproxy_*.deb"
try "lb-as-haproxy is upgraded under load" no_request_fails on lb2 sh -c \
    "apt-get install -y /packages/lb_*.deb /packages/lb-as-haproxy_*.deb"
try "the new unit applies" grep LB_RELOAD_SOCKET <(on lb2 systemctl show --property=Environment haproxy)
try "the service haproxy is still enabled" on lb2 systemctl is-enabled haproxy
try "the service haproxy can be masked" on lb2 systemctl mask haproxy
