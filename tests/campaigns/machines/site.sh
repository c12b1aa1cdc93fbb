# shellcheck shell=bash
# The site that the machines serve: its servers, its cluster, and what clients experience.
: "${scratch:?}" "${site:?}" "${vip:?}" "${disks:?}" "${nodes:?}"
config=/etc/haproxy/haproxy.cfg
# An emulated guest can stall for longer than the default lease.
long_timers="election-timeout 3s 6s"
declare -A session_ports=([plain]=5431 [protected]=5432)

start_servers() {
    "$LB_LAB/shared/packages/lb" -db -f tests/campaigns/machines/servers.cfg >"$LB_LAB/servers.log" 2>&1 &
    socat TCP-LISTEN:5432,bind=10.0.0.11,fork PIPE 2>/dev/null &
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 900 -subj /CN=example.com -keyout - \
        >"$scratch/site.pem" 2>/dev/null
}

# manual PAGE FIRST [LAST]: prints the lines of a page between two patterns. LAST defaults to the end of the code block.
manual() { awk -v first="$2" -v last="${3:-^ *\`\`\`$}" 'found && $0 ~ last { exit } found; $0 ~ first { found = 1 }' "docs/$1"; }

install_lb() { shell "$1" "apt-get install -y --allow-downgrades ${2:-/packages}/lb_*.deb"; }

lengthen_timeouts() { sed -E 's/(timeout .*) [0-9]+s$/\1 60s/; s/ check$/& inter 20s/'; }

# install_site NODE: writes the files of the deployment guide, with the listeners of probes.cfg.
install_site() {
    put "$1" /etc/haproxy/certs/site.pem 600 <"$scratch/site.pem"
    manual deployment.md '^```haproxy' | lengthen_timeouts | cat - tests/campaigns/machines/probes.cfg | put "$1" $config
}

# install_haproxy NODE: serves the site with Debian's haproxy.
install_haproxy() {
    on "$1" apt-get install -y haproxy || return
    install_site "$1"
    shell "$1" "sed -i 's/ cluster-write//; /session-failover/d' $config; systemctl restart haproxy"
}

# start_keepalived lb1|lb2 VIP: starts one side of a pair whose master is lb1.
start_keepalived() {
    local number=${1#lb}
    sed "s/@PRIORITY/$((200 - number))/; s/@ADDRESS/10.0.0.$number/; s/@PEER/10.0.0.$((3 - number))/; s/@VIP/$2/" \
        tests/campaigns/machines/keepalived.conf | put "$1" /etc/keepalived/keepalived.conf
    on "$1" systemctl start keepalived
}

join_cluster() { on lb1 lb cluster invite "$1" | on "$1" lb cluster join -; }

# Follows docs/deployment.md.
form_cluster() {
    local node
    fresh_machines "${nodes[@]}"
    for node in "${nodes[@]}"; do
        must "$node installs lb" install_lb "$node"
        printf '#!/bin/sh\necho "$@" >>/var/log/moves\n' | put "$node" /usr/local/bin/moved 755
    done

    install_site lb1
    on lb1 sed -i 's/option session-failover/#&/' $config
    must "lb1 starts" on lb1 systemctl enable --now lb
    must "lb1 founds the cluster" on lb1 lb cluster init --name lb1 --vip "$vip" --set "$long_timers" \
        --set "notify /usr/local/bin/moved"
    must "lb2 joins" join_cluster lb2
    must "lb3 joins" join_cluster lb3
    must "a push enables session failover" shell lb1 "sed -i s/#option/option/ $config; lb cluster push --watch 1 $config"
    touch "$disks/cluster"
}

# Provides a cluster in which lb1 holds the VIP. Reuses the previous scenario's cluster, because booting is slow.
need_cluster() {
    [ -e "$disks/cluster" ] || form_cluster
    return_vip
}
forget_cluster() { rm -f "$disks/cluster"; }

get() { curl --noproxy '*' --silent --show-error --fail --max-time 10 "$@"; }
holder() { get --output /dev/null --write-out '%header{x-node}\n' "$site"; }
served_by() { holder | grep -x "$1"; }
is_healthy() { within 180 on lb2 lb cluster status; }
takeovers() { { on lb2 cat /var/log/moves; on lb3 cat /var/log/moves; } 2>/dev/null | grep -c ^acquired; }

# move_to NODE: moves the VIP by putting each other holder into maintenance. A step-down would rarely select the slow guest.
move_to() {
    local node resting=()
    while node=$(eventually served_by 'lb.') && [ "$node" != "$1" ] && [ ${#resting[@]} -lt 2 ]; do
        resting+=("$node")
        eventually on lb2 lb cluster maintenance on "$node"
        eventually served_by "lb[^${node#lb}]"
    done
    for node in "${resting[@]}"; do
        eventually on lb2 lb cluster maintenance off "$node"
    done
    served_by "$1"
}

return_vip() {
    must "  the cluster is healthy" is_healthy
    must "  lb1 holds the VIP" move_to lb1
}

# vip_stays COMMAND...: checks that COMMAND succeeds and that lb1 remains the only holder.
vip_stays() {
    local before
    before=$(takeovers)
    "$@" || return
    echo "takeovers: $before before, $(takeovers) after"
    served_by lb1 && [ "$(takeovers)" = "$before" ]
}

# echoes DESCRIPTOR: checks that a TCP session returns a line. The subshell absorbs SIGPIPE.
echoes() (
    local sent=$SRANDOM received
    echo "$sent" >&"$1" && read -r -t 90 -u "$1" received && [ "$received" = "$sent" ]
)

# session_survives plain|protected COMMAND...: checks that COMMAND succeeds and that an idle TCP session outlasts it.
session_survives() (
    exec {session}<>"/dev/tcp/$vip/${session_ports[$1]}" && echoes $session || exit
    sleep 2 # the other nodes receive the session's record
    "${@:2}" || exit
    echoes $session || ! echo "the $1 session is broken"
)

# client_is_reset COMMAND...: checks that COMMAND succeeds and that a silent client's connection ends.
client_is_reset() (
    exec {session}<>"/dev/tcp/$vip/${session_ports[plain]}" && echoes $session || exit
    sleep 2
    "$@" || exit
    read -r -t 90 -u $session
    [ $? -eq 1 ] || ! echo "the client is still waiting"
)

goes_unnoticed() { vip_stays session_survives plain session_survives protected no_request_fails "$@"; }
hands_over() { session_survives protected no_request_fails "$@"; }
