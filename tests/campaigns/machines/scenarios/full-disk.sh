# shellcheck shell=bash disable=SC2154
# Starts and reloads both units on a full root file system, and checks that they still restrict devices.
site=http://10.0.0.1:8000
fresh_machines lb1
need_guest

# Directories take the last blocks, which ext4 withholds from file data.
fill_disk() {
    on lb1 bash -c "cd /srv; fallocate -l 5G large; sync; cat /dev/zero >>rest; mkdir $SRANDOM-{1..500}" 2>/dev/null
    shell lb1 '! mktemp --directory'
}
on_full_disk() { fill_disk && on lb1 systemctl "$@" && eventually get "$site"; }

install_site lb1
on lb1 sed -i /session-failover/d "$config"
must "the packages are installed" shell lb1 "apt-get install -y /packages/lb{,-as-haproxy}_*.deb"
for unit in lb haproxy; do
    put lb1 /run/systemd/system/$unit.service.d/devices.conf <<END
[Service]
ExecStartPre=-/bin/sh -c 'for name in net/tun vdb; do true </dev/\$\$name && echo \$\$name; done >/run/$unit.devices'
END
done
on lb1 systemctl daemon-reload
# rsyslog would keep the emulator busy with reports of failed writes.
on lb1 systemctl stop syslog.socket rsyslog

for unit in lb haproxy; do
    try "$unit starts" on_full_disk start $unit
    try "  it reloads" no_request_fails on_full_disk reload $unit
    try "  it restarts" on_full_disk restart $unit
    try "  it can open the TUN device, but no disk" [ "$(on lb1 cat /run/$unit.devices)" = net/tun ]
done
