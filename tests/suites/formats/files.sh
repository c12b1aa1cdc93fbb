# shellcheck shell=bash disable=SC2154
# The files of a single node: server states, counters, a ring, and ACME's account key, certificate and retry delay.
# Recording needs Pebble.
net=127.49.$format

applies() { [ "$format" -lt 9 ] || [ "$format" -eq 11 ]; }

# configuration [GLOBAL_LINE...]
configuration() {
    [ "$format" -lt 2 ] || set -- expose-experimental-directives "$@"
    preamble "$@"
    cat <<END
frontend site
    guid site
    bind $net.1:$HTTP_PORT
    log ring@requests format raw local0
    log-format "%HM %HP %ST"
    http-request return status 200 content-type text/plain string ok
backend app
    guid app
    load-server-state-from-file global
    server weighted 127.0.0.1:1 guid weighted
    server stopped 127.0.0.1:2 guid stopped
    server moved 127.0.0.1:3 guid moved
ring requests
    size 16384
END
    [ "$format" -lt 3 ] || echo "    backing-file ring.log"
    [ "$format" -lt 2 ] || cat <<END
acme working
    directory https://$net.2:14000/dir
    map virt@acme
acme failing
    directory https://$net.3:14000/dir
    map virt@acme
crt-store
    load crt issued.pem acme working domains issued.test
    load crt refused.pem acme failing domains refused.test
frontend secure
    bind $net.1:8443 ssl crt issued.pem crt refused.pem
    http-request return status 200 content-type text/plain lf-string "%[path,field(-1,/),map(virt@acme)]"
END
}

# Starts a CA that accepts every challenge, and whose certificates last for a century.
start_pebble() {
    self_signed ca.test 1 -addext "subjectAltName=IP:$net.2" >"$work/ca.pem"
    export SSL_CERT_FILE=$work/ca.pem
    cat >"$work/pebble.json" <<END
{"pebble": {"listenAddress": "$net.2:14000", "certificate": "$work/ca.pem", "privateKey": "$work/ca.pem",
    "certificateValidityPeriod": $((100 * 365 * 86400))}}
END
    background pebble env PEBBLE_VA_{ALWAYS_VALID,NOSLEEP}=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config "$work/pebble.json"
    eventually prints "ACME directory available" cat "$work/pebble.log"
}

create() {
    mkdir lb1
    configuration >lb1/haproxy.cfg
    [ "$format" -lt 2 ] || start_pebble
    start_node 1
    eventually prints ^Pid admin 1 "show info"

    admin 1 "set weight app/weighted 7; set server app/stopped state maint; set server app/moved state drain" >/dev/null
    # Format 1 ignores a port in its own state file.
    [ "$format" -lt 2 ] || admin 1 "set server app/moved addr 127.0.0.8 port 8" >/dev/null
    for path in /one /two /three; do
        prints ^200 get 1 $path
    done
    eventually prints "^site/FRONTEND: hrsp_2xx 3$" statistics 1 hrsp_2xx
    admin 1 "show servers state" >lb1/servers.state
    admin 1 "dump stats-file" >lb1/counters.stats
    configuration "server-state-file servers.state" "stats-file counters.stats" >lb1/haproxy.cfg
    [ "$format" -ge 2 ] || return 0

    [ "$format" -lt 3 ] || eventually prints /three cat lb1/ring.log
    eventually prints "^Issuer:.*Pebble" admin 1 "show ssl cert issued.pem"
    # Format 2 leaves it to the operator to write the certificate.
    [ "$format" -ge 3 ] || admin 1 "dump ssl cert issued.pem" >lb1/issued.pem
    eventually test -s lb1/issued.pem
    [ "$format" -lt 4 ] || eventually test -s lb1/.refused.pem.retry
}

start() {
    # The recorded delay has long passed.
    [ "$format" -lt 4 ] || sed -Ei "s/(\"not_before\":)[0-9]+/\1$((EPOCHSECONDS + 3600))/" lb1/.refused.pem.retry
    start_node 1
    eventually prints ^Pid admin 1 "show info"
    [ "$format" -lt 4 ] || eventually prints "refused.pem: earlier attempts delay the order" cat "$work/lb1.log"
}

facts() {
    servers 1
    statistics 1 stot req_tot hrsp_2xx bin bout | grep ^site/
    [ "$format" -ge 2 ] || return 0

    [ "$format" -lt 3 ] || sed 's/^/ring.log.bak: /' lb1/ring.log.bak
    certificate 1 issued.pem
    # lb would create a second account key if it did not find the first.
    find lb1 -name '*.key' -exec cksum {} + | sort -k3
    admin 1 "acme status" |
        awk -F '\t' '$1 ~ /issued.pem/ { print "issued.pem: expires " $4 ", renewal " ($6 > "2080" ? "after 2080" : $6) }'
}
