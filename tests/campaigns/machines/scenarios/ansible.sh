# shellcheck shell=bash disable=SC2154
# Runs examples/recipes/ansible over SSH: forms a cluster with version 0.8, and upgrades it under traffic.
fresh_machines "${nodes[@]}"

project=$scratch/ansible
cp -rT examples/recipes/ansible "$project"
install -D -t "$project/files" "$scratch/site.pem"
lengthen_timeouts <examples/recipes/ansible/templates/haproxy.cfg.j2 >"$project/templates/haproxy.cfg.j2"
sed /session-failover/d tests/campaigns/machines/probes.cfg >>"$project/templates/haproxy.cfg.j2"

# play DIRECTORY: runs the playbook with the package in DIRECTORY.
play() {
    cp "$LB_LAB/shared/$1"/lb_*.deb "$project/files/lb.deb"
    env -C "$project" LC_ALL=C.UTF-8 ANSIBLE_HOME="$project/home" ANSIBLE_SSH_ARGS="-F $scratch/ssh_config" \
        ansible-playbook --timeout 120 --extra-vars "{lb_cluster_settings: [$long_timers], lb_trial_seconds: 1}" site.yml |
        tee "$LB_LAB/ansible.log"
}
changes_nothing() { play packages && ! grep 'changed=[1-9]' "$LB_LAB/ansible.log"; }

must "the role forms a cluster" play releases/0.8
try "  the VIP serves HTTPS" get --cacert "$scratch/site.pem" --resolve "example.com:443:$vip" https://example.com/
try "the role upgrades the cluster" no_request_fails play packages
for node in "${nodes[@]}"; do
    try "  $node runs the new version" shell "$node" "cmp /packages/lb /proc/\$(cat /run/lb.pid)/exe"
done
try "  the cluster is healthy" is_healthy
try "another run changes nothing" changes_nothing
