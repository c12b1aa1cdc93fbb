# shellcheck shell=bash disable=SC2154,SC2119
# A cluster from `init` and `join`: the keys of two nodes and a witness, and the history of its pushes.
net=127.51.$format
proxies=(1 2)
# shellcheck source=tests/suites/formats/pushes.sh
source "$here/pushes.sh"

reload() {
    kill -USR2 "${running[@]:0:2}"
}

# join NODE [OPTION]: invites and starts a node.
join() {
    local token
    token=$(eventually on 1 "$program" cluster invite "${@:2}" "lb$1" | grep -o 'lbjoin1-[^ ]*' | head -1)
    mkdir "lb$1"
    on "$1" "$program" cluster join --no-start --address "$net.$1" "$token"
    # A witness receives the socket's line with the inviter's variables expanded.
    sed -i "s/ipv4@$net.1:/ipv4@$net.$1:/" "lb$1/haproxy.cfg"
    start_node "$1"
    eventually prints "^lb$1:" members 1
}

has_three_voters() {
    [ "$(members 1 | grep -c "votes yes")" -eq 3 ]
}

create() {
    write_site
    on 1 "$program" cluster init --no-start --vip "$net.100" --name lb1 --address "$net.1" --data-dir data \
        --set "election-timeout 500ms 1s"
    start_node 1
    await_log 1
    join 2
    join 3 --witness
    eventually has_three_voters
    await_log 1 2
    write_history
    await_log 1 2
}

start() {
    local node
    for node in 1 2 3; do
        start_node $node
    done
    await_log 1 2
    eventually on 1 "$program" cluster status >/dev/null
}

facts() {
    members 1
    history_facts
}
