# shellcheck shell=bash disable=SC2154
# A site with pushes, and with a client banned in each of the ways that lb offers. `history` runs it on a single node,
# and `invited` on a cluster. They set $proxies to the nodes that carry traffic, and define `reload`.
readonly QUICK=(--watch 1 --rollback-on none)

applies() { [ "$format" -ge 4 ] && [ "$format" -ne 9 ]; }

# write_site [GLOBAL_LINE]: creates the first node's files.
# Each client is named by a path. Those below /private are served only as guests, and all others unless they are banned.
write_site() {
    mkdir -p lb1/{lists,certs}
    echo /configured >lb1/lists/banned
    echo /private/configured >lb1/lists/guests
    self_signed site.test 1 >lb1/certs/site.pem
    preamble "$@" >lb1/haproxy.cfg
    cat >>lb1/haproxy.cfg <<END
frontend site
    bind "\$OWN:$HTTP_PORT"
    bind $net.100:$HTTP_PORT
    bind "\$OWN:8443" ssl crt certs/site.pem
    http-request deny if { path -f lists/banned }
    http-request deny if { path_beg /private/ } !{ path -f lists/guests }
    http-request return status 200 content-type text/plain string original
END
    [ "$format" -ge 11 ] || return 0

    echo "/role configured" >lb1/lists/roles
    sed -i '$i\    http-request set-var(txn.role) path,map(lists/roles)' lb1/haproxy.cfg
}

# deploy COMMAND...: runs `lb cluster` until it has created a version, because a node may not have caught up yet.
deploy() {
    eventually prints '^Version [0-9]+ (runs|is stored)|^Stored' on 1 "$program" cluster "$@"
}

push() { deploy push "${QUICK[@]}" "$@" checkout/haproxy.cfg; }
roll_back() { deploy rollback "${QUICK[@]}" "$@"; }

store_ban() {
    echo "$1" >>lb1/lists/banned
    deploy store lists/banned
}

# await STATUS PATH...: waits until all nodes respond to the paths with this status.
await() {
    local node path
    for node in "${proxies[@]}"; do
        for path in "${@:2}"; do
            eventually prints "^$1" get "$node" "$path"
        done
    done
}

# Pushes a version with the configured `rollback-on`, and rolls it back during its trial.
abandon_push() {
    sed s/pushed/abandoned/ lb1/checkout/haproxy.cfg >lb1/checkout/abandoned.cfg
    on 1 "$program" cluster push --watch 600 checkout/abandoned.cfg &
    await "200 abandoned" /
    on 1 "$program" cluster rollback
    ! wait $! || fail "the push has succeeded"
    await "200 pushed" /
    rm lb1/checkout/abandoned.cfg
}

# Overwrites a store with a push that has a message.
force_push() {
    echo "/role stored" >lb1/lists/roles
    deploy store lists/roles
    echo "/role forced" >lb1/checkout/lists/roles
    push --force --message "Overwrite the role"
}

write_history() {
    local node
    # The checkout's files never follow those on the nodes.
    mkdir lb1/checkout
    cp -r lb1/{haproxy.cfg,lists,certs} lb1/checkout

    # Format 5 writes this command into the file with the next push.
    [ "$format" -lt 5 ] || admin 1 "add acl lists/banned /commanded"
    echo /pushed >>lb1/checkout/lists/banned
    sed -i s/original/pushed/ lb1/checkout/haproxy.cfg
    push
    abandon_push
    [ "$format" -lt 11 ] || force_push

    if [ "$format" -ge 5 ]; then
        store_ban /stored
        self_signed site.test 2 >"$work/renewed.pem"
        deploy store site.pem "$work/renewed.pem"
        for node in "${proxies[@]}"; do
            echo /edited >>"lb$node/lists/banned"
        done
        reload
        await 403 /edited
        echo /edited-and-commanded >>lb1/lists/banned
        admin 1 "add acl lists/banned /edited-and-commanded"
        # The edit has ended the first command, unless that was in the file. This one outlasts the next push.
        admin 1 "add acl lists/banned /commanded-again"
    fi

    echo /mistake >>lb1/checkout/lists/banned
    echo /private/mistake >>lb1/checkout/lists/guests
    push
    sed -i '$d' lb1/checkout/lists/{banned,guests}

    [ "$format" -lt 5 ] || store_ban /stored-last
    # This ban is in no file, because no version follows its command. Only a cluster stores it.
    admin 1 "add acl lists/banned /commanded-last"
    await 403 /commanded-last
}

# Prints what no rollback or push of `exercise` may change.
lasting_facts() {
    entries "$1" acl lists/banned | grep -v /mistake | sort
    certificate "$1" certs/site.pem
}

history_facts() {
    local node version
    for node in "${proxies[@]}"; do
        echo "# lb$node"
        lasting_facts "$node"
        entries "$node" acl lists/guests
        echo "GET /mistake: $(get "$node" /mistake)"
        echo "GET /private/mistake: $(get "$node" /private/mistake)"
        on "$node" "$program" cluster history | awk '/^[0-9]/ { print "version " $1 ": " $2, $3, $4, $5 }'
        [ "$format" -ge 11 ] || continue
        entries "$node" map lists/roles
        on "$node" "$program" cluster history | sed -nE 's/^([0-9]+) .*  ((push|store).*)/change \1: \2/p'
    done
    for version in 0 1; do
        echo "file of version $version: $(on 1 "$program" cluster history $version | cksum)"
    done
}

has_lasting_facts() {
    diff -U0 "$work/lasting" <(lasting_facts "$1")
}

# await_mistakes yes|no: waits until the mistakes of the last recorded push are in force or not, and nothing else is lost.
await_mistakes() {
    local node
    if [ "$1" = yes ]; then
        await 403 /mistake
        await 200 /private/mistake
    else
        await 200 /mistake
        await 403 /private/mistake
    fi
    for node in "${proxies[@]}"; do
        eventually has_lasting_facts "$node"
    done
}

# From format 5 on, a store follows the last recorded push, so the rollback must name the version before that push.
undo_last_push() {
    local last
    if [ "$format" -lt 5 ]; then
        roll_back
        return
    fi
    eventually prints 'the last version, [0-9]+, is a store' on 1 "$program" cluster rollback "${QUICK[@]}"
    last=$(awk -F '[ :]' '/^version / { print $2; exit }' "$recorded/$scenario.txt")
    roll_back $((last - 2))
}

# Undoes the last recorded push, restores it, corrects it with a push, and returns to the first version. Then begins
# again from the recording, with the push.
exercise() {
    lasting_facts 1 >"$work/lasting"
    undo_last_push
    await_mistakes no
    roll_back
    await_mistakes yes
    sed -i s/pushed/corrected/ lb1/checkout/haproxy.cfg
    push
    await "200 corrected" /
    await_mistakes no
    roll_back 1
    await "200 pushed" /
    await_mistakes no

    stop_all
    unpack "$recorded/$scenario.tar.gz"
    start
    push
    await_mistakes no
}
