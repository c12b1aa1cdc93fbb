# shellcheck shell=bash disable=SC2154
# Starts and queries the nodes of a scenario. Node N has the directory lbN and the address $net.N. The Raft log stores
# those addresses, so each scenario and format has a fixed network, outside those of the harness's `loopback`.
readonly TIMEOUT=90 ADMIN_PORT=9999 HTTP_PORT=8080
running=()

fail() {
    echo "$scenario, format $format: $*" >&2
    exit 1
}

# eventually COMMAND...: repeats the command until it succeeds, and prints its output.
eventually() {
    local deadline=$((SECONDS + TIMEOUT)) output pid
    until output=$("$@" 2>&1); do
        [ "$SECONDS" -lt "$deadline" ] || fail "timed out: $*"$'\n'"$output"
        for pid in "${running[@]}"; do
            kill -0 "$pid" 2>/dev/null || fail "a server has exited"
        done
        sleep 0.1
    done
    printf %s "${output:+$output$'\n'}"
}

# prints PATTERN COMMAND...: succeeds if a line of the command's output matches the extended regular expression.
prints() {
    local output
    output=$("${@:2}" 2>&1) || true
    grep -qE -- "$1" <<<"$output" || { echo "$output" && return 1; }
}

# on NODE COMMAND...: runs a program in the node's directory and environment.
on() {
    env -C "lb$1" NODE="lb$1" OWN="$net.$1" LB_CONFIG=haproxy.cfg "${@:2}"
}

# background NAME COMMAND...: starts a server, whose process group ends with the scenario.
background() {
    setsid "${@:2}" </dev/null >>"$work/$1.log" 2>&1 &
    running+=($!)
}

start_node() {
    background "lb$1" env -C "lb$1" NODE="lb$1" OWN="$net.$1" "$program" -W -L "lb$1" -f haproxy.cfg
}

stop_all() {
    [ ${#running[@]} -gt 0 ] || return 0
    kill "${running[@]}"
    wait "${running[@]}" || true # The status is that of the signal.
    running=()
}

kill_all() {
    [ ${#running[@]} -gt 0 ] || return 0
    # A server may have failed to start.
    { kill -KILL -- "${running[@]/#/-}"; wait; } 2>/dev/null || true
    running=()
}

# send ADDRESS PORT TEXT: prints the response. This is the client for all versions, because the first have no `lb ctl`.
send() (
    exec 3<>"/dev/tcp/$1/$2" || exit
    printf %s "$3" >&3
    timeout "$TIMEOUT" cat <&3
)

# admin NODE COMMAND: prints the response to a runtime API command.
admin() {
    send "$net.$1" "$ADMIN_PORT" "$2"$'\n'
}

# get HOST PATH: prints the status and the body of a response.
get() {
    send "$net.$1" "$HTTP_PORT" "GET $2 HTTP/1.0"$'\r\n\r\n' |
        awk 'NR == 1 { status = $2 } in_body && status == 200 { body = " " $0 } /^\r$/ { in_body = 1 } END { print status body }'
}

# await_log NODE...: waits until the nodes have applied the Raft log, by appending a command to it.
await_log() {
    local node
    for node; do
        eventually prints "^quorum: yes" admin "$node" "show cluster"
        eventually has_applied "$node"
    done
}

has_applied() {
    admin "$1" "experimental-mode on; set var proc.mark int($BASHPID)" && prints "<$BASHPID>" admin "$1" "get var proc.mark"
}

# entries NODE acl|map FILE: prints the entries of a list in their order.
entries() {
    admin "$1" "show $2 $3" | awk -v file="$3" 'NF { $1 = file ":"; print }'
}

# servers NODE: prints the address, port, administrative state and weight of each server.
servers() {
    admin "$1" "show servers state" | awk '/^[0-9]+ / { print $2 "/" $4 ": " $5 " port " $19 " state " $7 " weight " $8 }'
}

# statistics NODE COLUMN...: prints the values that `show stat` has in these columns.
statistics() {
    admin "$1" "show stat" | awk -F, -v names="${*:2}" '
        NR == 1 { for (i = 1; i <= NF; i++) column[$i] = i; count = split(names, name, " "); next }
        { for (i = 1; i <= count; i++) if ($column[name[i]] != "") print $1 "/" $2 ": " name[i] " " $column[name[i]] }'
}

# members NODE: prints the name, ID and address of each member, and whether it votes.
members() {
    admin "$1" "show cluster" | awk '/^lb[0-9] / { print $1 ": id " $2 " at " $3 ", votes " $5 }'
}

# certificate NODE FILE: prints the serial number of the certificate that is in use.
certificate() {
    admin "$1" "show ssl cert $2" | sed -n "s|^Serial:|$2: serial|p"
}

# self_signed NAME SERIAL [OPTION...]: prints a key, and a certificate that lasts for a century and SERIAL days.
self_signed() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -subj "/CN=$1" \
        -set_serial "$2" -days $((36500 + $2)) "${@:3}" 2>/dev/null
}

# preamble [LINE...]: prints the start of a configuration, with further lines for the `global` section.
preamble() {
    echo global
    printf '    %s\n' "nbthread 1" "maxconn 200" "set-var proc.mark int(0)" \
        "stats socket \"ipv4@\$OWN:$ADMIN_PORT\" level admin cluster-write" "$@"
    echo defaults
    printf '    %s\n' "mode http" "timeout connect 5s" "timeout client 30s" "timeout server 30s"
}
