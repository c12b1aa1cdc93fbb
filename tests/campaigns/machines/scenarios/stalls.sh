# shellcheck shell=bash disable=SC2154
# Pauses the holder's machine, as a backup does, for longer than its lease. keepalived on 10.0.0.101 is the control.
need_cluster
forget_cluster

# pause ADDRESS SECONDS: checks that a plain session survives a pause during which its client sends data.
pause() (
    exec {busy}<>"/dev/tcp/$1/5431" && echoes $busy || exit
    pause_machine lb1 || exit
    echoes $busy &
    sleep "$2"
    resume_machine lb1 || exit
    wait $! || exit
    sleep 5 # a successor would reset the session in this time
    echoes $busy
)

for node in lb1 lb2; do
    must "keepalived starts on $node" start_keepalived $node 10.0.0.101
done
site=http://10.0.0.101:8000 must "  lb1 is its master" eventually served_by lb1
for seconds in 1 2; do
    try "keepalived: a pause of $seconds s breaks no connection" pause 10.0.0.101 $seconds
done

# set_timers LINE: restarts the cluster with LINE in place of its `election-timeout`.
set_timers() {
    local node
    for node in lb3 lb2 lb1; do
        on $node systemctl stop keepalived lb || return
    done
    for node in "${nodes[@]}"; do
        shell "$node" "sed -i 's/election-timeout.*/$1/' $config; systemctl start lb" || return
    done
}

# The emulator is slowest when code first runs, so the guest may lose its first leases.
settle() { move_to lb1 && vip_stays no_request_fails true; }

check_pause() {
    local before
    must "  lb1 holds the VIP" within 90 settle
    before=$(takeovers)
    try "  a pause of $1 s breaks no connection" session_survives plain hands_over pause "$vip" "$1"
    try "  another node has taken over" [ "$(takeovers)" -gt "$before" ]
}

must "lb restarts with timers that a busy host can meet" set_timers "election-timeout 700ms 1200ms"
check_pause 2

# An emulated guest cannot keep the default lease, so a container takes its place.
if is_guest lb1; then
    LB_ACCEL=none need_cluster
    forget_cluster
fi
must "lb restarts with default timers" set_timers ""
check_pause 1
check_pause 2
must "  lb1 holds the VIP" within 90 settle
try "  an undisturbed holder keeps the VIP" goes_unnoticed sleep 25
