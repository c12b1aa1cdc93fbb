# shellcheck shell=bash disable=SC2154
# Operates the holder's service in the deployment guide's cluster.
need_cluster
try "the VIP serves HTTPS" get --cacert "$scratch/site.pem" --resolve "example.com:443:$vip" https://example.com/
try "the notify script has run" on lb1 grep -x "acquired [0-9]* $vip" /var/log/moves

transactions() { shell lb1 'timeout 10 stdbuf -oL nft monitor || [ $? = 124 ]'; }
renews_without_transactions() { transactions >"$scratch/transactions" && ! grep . "$scratch/transactions"; }
try "the kernel guards the VIP" shell lb1 "nft list ruleset | grep expires"
try "renewing the lease is no nftables transaction" vip_stays renews_without_transactions

try "the holder reloads" goes_unnoticed on lb1 systemctl reload lb
try "a configuration is pushed" goes_unnoticed shell lb2 \
    "sed -i '/x-node/a http-response set-header x-pushed yes' $config; lb cluster push --watch 1 $config"
try "  the VIP serves it" grep x-pushed <(get --head "$site")

try "the holder restarts" hands_over on lb1 systemctl restart lb
return_vip
try "the holder stops" hands_over on lb1 systemctl stop lb
try "  the VIP is removed" shell lb1 "! ip address | grep -F $vip"
must "it starts again" on lb1 systemctl start lb
return_vip
