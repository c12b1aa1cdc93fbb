# shellcheck shell=bash disable=SC2154
# The data directories of three listed nodes: members, runtime commands in a snapshot and in the log after it, a node in
# maintenance, the Raft groups of spread VIPs, a pushed configuration, timers, a command that waits for a quorum, added
# and deleted backends, a cleared list and a CA.
net=127.48.$format

applies() { [ "$format" -ne 10 ]; }

# configuration WORD: prints a file whose responses start with WORD.
configuration() {
    preamble "set-var proc.colour str(red)"
    cat <<END
frontend site
    bind $net.100:$HTTP_PORT
    bind $net.101:$HTTP_PORT
    maxconn 100
    http-request deny if { path -f denied.acl }
    http-request return status 200 content-type text/plain lf-string "$1 %[path,map(paths.map,none)]"
backend app
    balance roundrobin
    server weighted 127.0.0.1:1
    server stopped 127.0.0.1:2
    server moved 127.0.0.1:3
    server deleted 127.0.0.1:4
    server busy 127.0.0.1:5
END
    [ "$format" -lt 11 ] || cat <<END
backend secure
    server early 127.0.0.1:8 ssl verify none
    server late 127.0.0.1:9 ssl verify none
    server unchanged 127.0.0.1:10 ssl verify none
backend early-deleted
backend late-deleted
frontend early-closed
    bind "\$OWN:8081"
frontend late-closed
    bind "\$OWN:8082"
defaults pattern
    mode http
    timeout connect 5s
    timeout server 30s
END
    [ "$format" -lt 12 ] || cat <<END
backend verified
    http-request deny if { path -f cleared.acl }
    server first 127.0.0.1:12 ssl ca-file ca.pem
END
    cat <<END
cluster edge
    node lb1 $net.1:7000
    node lb2 $net.2:7000
    node lb3 $net.3:7000
    virtual-ip $net.100 bind-only
    virtual-ip $net.101 bind-only
    data-dir data
    secret-file secret
    election-timeout 500ms 1s
END
    [ "$format" -lt 2 ] || printf '    %s\n' "spread on" "shared-config on"
}

# Runs the commands of the standard input, on each node in turn.
run_commands() {
    local command count=0
    while read -r command; do
        admin $((count++ % 3 + 1)) "$command" | awk -v command="$command" 'NF { print command ": " $0 }'
    done
}

# Appends entries, and succeeds once there are enough. Parallel commands share their writes to the disk.
lengthen_log() {
    local weight
    for weight in {1..35}; do
        admin 1 "$(printf "set weight app/busy $weight;%.0s" {1..10})" >/dev/null &
    done
    wait
    prints "^log: .*applied [0-9]{4}" admin 1 "show cluster"
}

create() {
    local node
    for node in 1 2 3; do
        mkdir lb$node
        configuration listed >lb$node/haproxy.cfg
        echo 0123456789abcdef0123456789abcdef >lb$node/secret
        printf '%s\n' "/changed 1" "/deleted 2" "/kept 3" >lb$node/paths.map
        printf '%s\n' /configured /lifted >lb$node/denied.acl
        [ "$format" -lt 12 ] || echo /configured >lb$node/cleared.acl
    done
    [ "$format" -lt 12 ] || self_signed authority 1 | openssl x509 | tee lb{1,2,3}/ca.pem >/dev/null
    start

    run_commands <<END
set weight app/weighted 7
set maxconn server app/weighted 33
set server app/stopped state maint
set server app/moved addr 127.0.0.8 port 8
add server app/early 127.0.0.1:6 weight 4
enable server app/early
disable server app/deleted
del server app/deleted
set maxconn frontend site 44
add map paths.map /early added
del map paths.map /deleted
add acl denied.acl /early-ban
END
    [ "$format" -lt 9 ] || run_commands <<END
--for 36500d add acl denied.acl /early-temporary
--for 36500d set server app/early state drain
END
    [ "$format" -lt 11 ] || change_proxies early
    # Raft takes a snapshot after 1,000 entries, and then drops the oldest. lb3 misses them, and receives the snapshot.
    stop_all
    start_node 1
    start_node 2
    await_log 1
    eventually lengthen_log
    start_node 3
    await_log 3
    run_commands <<END
set weight app/busy 100
set server app/moved state drain
add server app/late 127.0.0.1:7 weight 5
set map paths.map /changed late
del acl denied.acl /lifted
add acl denied.acl /late-ban
experimental-mode on; set var proc.colour str(blue)
END
    [ "$format" -lt 11 ] || change_proxies late
    [ "$format" -lt 12 ] || replace_files
    [ "$format" -lt 2 ] ||
        admin 1 "cluster config push min-up 0 watch 1 <<EOF"$'\n'"$(configuration pushed)"$'\nEOF'
    [ "$format" -lt 3 ] || admin 1 "cluster maintenance on lb3"
    [ "$format" -lt 9 ] || store_timers
    await_log 1 2 3
    [ "$format" -lt 9 ] || store_deferred_ban
}

# change_proxies early|late: runs the commands that are stored since format 11, on the objects with that prefix.
change_proxies() {
    run_commands <<END
experimental-mode on; add backend $1-added from pattern
add server $1-added/first 127.0.0.1:11 weight 6
publish backend $1-added
unpublish backend $1-deleted
experimental-mode on; del backend $1-deleted
set server secure/$1 ssl off
shutdown frontend $1-closed
END
}

# Replaces the contents of a list and of a CA.
replace_files() {
    admin 1 "clear acl cleared.acl; add acl cleared.acl /replaced"
    admin 1 "set ssl ca-file ca.pem <<"$'\n'"$(self_signed authority 2 | openssl x509)"$'\n'
    admin 1 "commit ssl ca-file ca.pem"
}

# proxy_facts NODE: prints the results of `change_proxies`.
proxy_facts() {
    admin "$1" "show backend" | sed -n 's/^[a-z].*/backend &/p'
    admin "$1" "show servers state secure" | awk '/^[0-9]+ / { print $2 "/" $4 ": ssl " $21 }'
    statistics "$1" status | grep /FRONTEND
}

# Appends a running timer and an expired one to the log.
store_timers() {
    admin 1 "--for 36500d set weight app/late 9; --for 1s set weight app/weighted 8"
    eventually prints "^7 " admin 1 "get weight app/weighted"
}

store_deferred_ban() {
    stop_all
    start_node 1
    eventually prints "serves the VIPs alone" admin 1 "cluster serve-alone on force"
    admin 1 "add acl denied.acl /deferred-ban"
}

start() {
    local node
    for node in 1 2 3; do
        start_node $node
    done
    await_log 1 2 3
    eventually prints ^200 get 100 /
    eventually prints ^200 get 101 /
}

facts() {
    local node path
    for path in /early /changed /deleted /early-ban /late-ban /lifted; do
        echo "GET $path: $(get 100 $path), $(get 101 $path)"
    done
    for node in 1 2 3; do
        echo "# lb$node"
        members $node
        servers $node
        statistics $node slim | grep -v /BACKEND
        entries $node map paths.map
        # The position of a deferred entry differs between the nodes.
        entries $node acl denied.acl | grep -v /deferred-ban
        [ "$format" -lt 9 ] || entries $node acl denied.acl | grep /deferred-ban
        admin $node "get var proc.colour" | grep .
        [ "$format" -lt 2 ] || admin $node "show cluster config json" | grep -oE '"(version|running)": ?[0-9]+' | tr -d ' '
        [ "$format" -lt 3 ] || admin $node "show cluster" | grep -oE '^maintenance: lb.'
        [ "$format" -lt 9 ] || admin $node "show changes" | sed -n 's/^--for [0-9]*s /temporary: /p'
        [ "$format" -lt 11 ] || proxy_facts $node
        [ "$format" -lt 12 ] || entries $node acl cleared.acl
        [ "$format" -lt 12 ] || admin $node "show ssl ca-file ca.pem" | sed -n 's/^Serial:/ca.pem: serial/p'
    done
}
