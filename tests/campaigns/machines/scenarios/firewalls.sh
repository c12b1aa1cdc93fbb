# shellcheck shell=bash disable=SC2154
# Enables and reloads ufw and firewalld on the holder, with the rules of docs/deployment.md.
need_cluster

# check_firewall RELOAD...: checks an enabled firewall and its reload command.
check_firewall() {
    return_vip
    try "  a closed port is unreachable" fails get "http://$vip:8404/metrics"
    try "  $*" goes_unnoticed on lb1 "$@"
    try "  the VIP moves away" session_survives plain hands_over move_to lb2
    try "  the VIP moves back" session_survives plain hands_over move_to lb1
}

try "the metrics port is reachable without a firewall" get "http://$vip:8404/metrics"
must "ufw is enabled" shell lb1 "
    ufw allow 22,5431,5432,8000/tcp
    $(manual deployment.md '^# ufw')
    ufw --force enable"
return_vip
# This drops all packets for a while, so the VIP may move.
try "  ufw reloads without the manual's hook" session_survives protected on lb1 ufw reload
must "  the hook is added" shell lb1 "
    sed -i '/^stop)/a $(grep -o 'iptables -P INPUT[^`]*' docs/deployment.md)' /etc/ufw/before.init
    chmod +x /etc/ufw/before.init"
check_firewall ufw reload
must "ufw is disabled" on lb1 ufw disable

must "firewalld is enabled" shell lb1 "
    systemctl start firewalld
    firewall-cmd --permanent --add-port={5431,5432,8000}/tcp
    $(manual deployment.md '^# firewalld' '^$')"
check_firewall firewall-cmd --reload
must "firewalld is stopped" on lb1 systemctl stop firewalld

return_vip
try "a saved ruleset replaces the running one" goes_unnoticed shell lb1 \
    "{ echo flush ruleset; nft list ruleset; } >/tmp/saved; nft -f /tmp/saved"
