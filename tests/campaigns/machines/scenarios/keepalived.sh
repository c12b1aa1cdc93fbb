# shellcheck shell=bash disable=SC2154
# Follows docs/from-keepalived.md, from a running pair with HAProxy and keepalived.
fresh_machines lb1 lb2
for node in lb1 lb2; do
    must "$node runs HAProxy" install_haproxy $node
    must "$node runs keepalived" start_keepalived $node "$vip"
    must "$node installs lb" install_lb $node
    on $node cat /etc/keepalived/keepalived.conf | put lb2 /srv/$node/keepalived.conf
done
must "lb1 is the master" eventually served_by lb1

must "the configuration is converted" shell lb2 "
    cd /srv
    lb cluster import lb1/keepalived.conf lb2/keepalived.conf >cluster.cfg
    echo '    $long_timers' >>cluster.cfg
    lb cluster keygen keys lb1 lb2"
for node in lb1 lb2; do
    on lb2 cat /srv/cluster.cfg | shell $node "cat >>$config"
    for file in ca.pem $node.pem; do
        on lb2 cat "/srv/keys/$file" | put $node "/var/lib/lb/$file" 600
    done
    must "$node accepts it" on $node lb -c -f "$config"
done

switch_to_lb() { shell "$1" "systemctl disable --now keepalived haproxy; systemctl enable --now lb"; }
try "lb2 switches to lb" no_request_fails switch_to_lb lb2
try "  its tie-breaker responds" eventually shell lb2 "lb ctl show cluster | grep 'tie-breaker responds'"
sleep 15 # longer than an election
try "  it leaves the VIP to keepalived" shell lb2 "! ip address | grep -F $vip"
must "keepalived stops on lb1" on lb1 systemctl stop keepalived
must "  lb2 serves alone" eventually served_by lb2

form_pair() { switch_to_lb lb1 && is_healthy && within 180 served_by lb1; }
try "lb1 switches to lb, and the VIP returns to it" no_request_fails form_pair
