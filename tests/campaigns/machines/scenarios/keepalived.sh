# shellcheck shell=bash disable=SC2154
# Follows docs/from-keepalived.md, from a running pair with HAProxy and keepalived. Then runs the site's old tools,
# adds and renumbers a node as docs/cluster/nodes.md describes, and goes back.
fresh_machines "${nodes[@]}"
hook=/etc/letsencrypt/renewal-hooks/deploy/haproxy
lineage=/etc/letsencrypt/live/example.com
for node in lb1 lb2; do
    must "$node runs HAProxy" install_haproxy $node
    must "$node runs keepalived" start_keepalived $node "$vip"
    on $node cat /etc/keepalived/keepalived.conf | put lb1 /srv/$node/keepalived.conf
    put $node $hook 755 <<'END'
#!/bin/sh -e
cat "$RENEWED_LINEAGE/fullchain.pem" "$RENEWED_LINEAGE/privkey.pem" >/etc/haproxy/certs/site.pem
systemctl reload haproxy
END
done
must "lb1 is the master" eventually served_by lb1

project=$scratch/old-role
mkdir -p "$project"
on lb1 sed '/x-node/a\    http-response set-header x-release {{ release }}' "$config" >"$project/haproxy.cfg.j2"
cat >"$project/site.yml" <<END
- hosts: all
  gather_facts: false
  tasks:
    - template: {src: haproxy.cfg.j2, dest: $config, validate: haproxy -c -f %s}
      notify: reload
    - systemd: {name: "{{ item }}", state: started, enabled: true}
      loop: [haproxy, keepalived]
  handlers:
    - name: reload
      command: systemctl reload haproxy
END

# play RELEASE: runs the old role on the pair, and checks that the site serves its file.
play() {
    env -C "$project" LC_ALL=C.UTF-8 ANSIBLE_HOME="$project/home" ANSIBLE_SSH_ARGS="-F $scratch/ssh_config" \
        ansible-playbook --timeout 120 --inventory 10.0.0.1,10.0.0.2 --extra-vars "release=$1" site.yml |
        cat && eventually serves_release "$1"
}
serves_release() { get --output /dev/null --write-out '%header{x-release}\n' "$site" | grep -x "$1"; }

renew_certificate() {
    local node file
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=example.com \
        -keyout "$project/privkey.pem" -out "$project/fullchain.pem" || return
    for node in lb1 lb2; do
        for file in fullchain.pem privkey.pem; do
            put $node $lineage/$file 600 <"$project/$file"
        done
        on $node env RENEWED_LINEAGE=$lineage $hook || return
    done
    eventually get --cacert "$project/fullchain.pem" --resolve "example.com:443:$vip" https://example.com/
}

# step NUMBER: prints the commands of a step of the switch.
step() { manual from-keepalived.md "^$1[.] " | sed '1,/```sh/d'; }
create_cluster() { shell lb1 "cd /srv; $(step 3)"; }
add_node() { join_cluster "$1" && is_healthy; }
processes() { on lb1 pgrep --exact lb && on lb2 pgrep --exact lb; }

renumber_lb3() {
    shell lb3 "sed -i s,10.0.0.3/,10.0.0.33/, /etc/systemd/network/lb3.network; networkctl reload" || return
    eventually shell lb3 "ip address | grep -F 10.0.0.33/" || return
    # The invitation succeeds once lb1 has noticed that the old address is silent.
    eventually on lb1 lb cluster invite lb3 >"$scratch/token" || return
    on lb3 lb cluster join - <"$scratch/token" && is_healthy && on lb1 lb cluster status | grep -F 10.0.0.33:7000
}

# The imported section prefers lb1, so the maintenance stays on.
leave_vip_to_lb3() {
    eventually on lb3 lb cluster maintenance on lb2 && eventually on lb3 lb cluster maintenance on lb1 &&
        eventually served_by lb3
}

return_vip_to_lb1() {
    eventually on lb3 lb cluster maintenance off lb1 && eventually on lb3 lb cluster maintenance off lb2 &&
        eventually served_by lb1 && is_healthy
}

# way_back NUMBER: prints the commands of a step of the way back.
way_back() { manual from-keepalived.md '^## Go back' '^## ' | sed "1,/^$1[.] /d" | sed '1,/```sh/d; /```/,$d'; }
remove_lb3() { shell lb1 "$(way_back 1)" && on lb3 systemctl disable --now lb; }
runs_old_programs() { shell "$1" "pgrep --exact haproxy && pgrep --exact keepalived && ! pgrep --exact lb"; }
has_vip() { on "$1" ip address | grep -F "$vip/"; }

must "the role runs with HAProxy" play 1
for node in "${nodes[@]}"; do
    must "$node installs lb" install_lb "$node"
done
must "the configuration is converted" shell lb1 "
    cd /srv
    $(manual from-keepalived.md '^```sh')
    echo '    $long_timers' >>cluster.cfg"

must "the standby stops" no_request_fails shell lb2 "$(step 1)"
must "lb replaces keepalived and HAProxy on lb1" no_request_fails shell lb1 "$(step 2)"
must "lb1 creates the cluster" no_request_fails create_cluster
must "lb2 joins" no_request_fails add_node lb2
try "  it does not have the VIP" fails has_vip lb2

processes >"$scratch/processes"
try "the role runs unchanged" no_request_fails play 2
for node in lb1 lb2; do
    try "  it has not started keepalived on $node" fails on $node pgrep --exact keepalived
done
try "the certificate hook runs unchanged" no_request_fails renew_certificate
try "  the cluster is healthy" is_healthy
for node in lb1 lb2; do
    must "$node masks keepalived" on $node systemctl mask keepalived
done
must "lb3 joins" no_request_fails add_node lb3
try "lb3 is renumbered" no_request_fails renumber_lb3
try "  lb1 and lb2 have never restarted" diff "$scratch/processes" <(processes)
try "the VIP moves to lb3" no_request_fails leave_vip_to_lb3
try "  which has the role's file" serves_release 2
must "the VIP returns to lb1" no_request_fails return_vip_to_lb1

must "lb3 is removed" no_request_fails remove_lb3
must "the standby goes back" no_request_fails shell lb2 "$(way_back 2)"
must "lb1 goes back" shell lb1 "$(way_back 2)"
for node in lb1 lb2; do
    must "$node starts keepalived" shell $node "$(way_back 3)"
    try "  it runs HAProxy and keepalived, and no lb" runs_old_programs $node
    try "  it still has the cluster section" on $node test -s /etc/haproxy/.haproxy.cfg.cluster
done
must "lb1 is the master again" eventually served_by lb1
try "  lb2 does not have the VIP" eventually fails has_vip lb2
try "the role runs with HAProxy again" play 3
try "the certificate hook runs with HAProxy" renew_certificate
try "lb1 stops keepalived" on lb1 systemctl stop keepalived
try "  lb2 takes over" eventually served_by lb2
try "  it has the role's file" serves_release 3
