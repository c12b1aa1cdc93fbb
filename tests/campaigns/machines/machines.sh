# shellcheck shell=bash
# The machines lb1, lb2 and lb3 (10.0.0.1 to 10.0.0.3). lb1 is a QEMU guest; the others boot its system as containers.
: "${scratch:?}"
image=$LB_LAB/image
disks=$LB_LAB/disks
nodes=(lb1 lb2 lb3)

is_guest() { [[ $1 == lb1 && ! -d $disks/lb1 ]]; }
is_on() { [ -e "$scratch/$1.pid" ] && kill -0 "$(<"$scratch/$1.pid")" 2>/dev/null; }

# The bridge has the addresses of the clients, two servers and the gateway.
create_network() {
    local host
    ip link set lo up
    ip link add lan address 52:54:00:00:00:fe up type bridge
    for host in 9 11 12 254; do
        ip address add "10.0.0.$host/24" dev lan
    done

    ip tuntap add guest mode tap
    ip link set guest master lan up
    ip tuntap add control mode tap
    ip link set control up
    ip address add 10.9.0.254/24 dev control

    cat >"$scratch/ssh_config" <<END
User root
IdentityFile $image/key
IdentityAgent none
BatchMode yes
StrictHostKeyChecking no
UserKnownHostsFile /dev/null
LogLevel ERROR
KexAlgorithms curve25519-sha256
ConnectTimeout 60
ServerAliveInterval 60
ControlMaster auto
ControlPath $scratch/ssh-%h
ControlPersist yes
END
}

# on NODE COMMAND...: runs a command on a machine.
on() {
    local command=(env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive "${@:2}") init
    if is_guest "$1"; then
        timeout --foreground 1h ssh -F "$scratch/ssh_config" 10.9.0.1 "${command[*]@Q}"
    else
        init=$(init_of "$1") || return
        nsenter --target "$init" --all "${command[@]}"
    fi
}

# shell NODE SCRIPT: runs a script on a machine, up to its first error.
shell() { on "$1" bash -e -o pipefail -c "$2"; }
# put NODE FILE [MODE]: writes standard input to a file on a machine.
put() { on "$1" install -D -m "${3:-644}" /dev/stdin "$2"; }
# qemu COMMAND: sends a command to QEMU's monitor.
qemu() { echo "$1" | socat - "UNIX:$scratch/qemu" >/dev/null; }
init_of() { pgrep --parent "$(<"$scratch/$1.pid")" --exact systemd; }

# QEMU exits when the guest reboots, so that a scenario decides how long the guest stays away.
start_guest() {
    local options=(console=ttyS0 quiet net.ifnames=0 systemd.hostname=lb1)
    options+=(mitigations=off norandmaps no_timer_check cryptomgr.notests) # for the emulator's speed
    options+=(tsc=unstable) # on a busy host, the guest can calibrate its TSC several times too fast
    [ -e "$disks/guest" ] || qemu-img create -q -f qcow2 -F raw -b "$image/disk" "$disks/guest"
    ssh -F "$scratch/ssh_config" -O exit 10.9.0.1 2>/dev/null

    qemu-system-x86_64 -accel "${LB_ACCEL:-tcg}" -m 1024 -nodefaults -display none -no-reboot -daemonize \
        -pidfile "$scratch/lb1.pid" -serial "file:$LB_LAB/lb1.console" -monitor "unix:$scratch/qemu,server,nowait" \
        -kernel "$image/kernel" -initrd "$image/initrd" -append "${options[*]}" -device virtio-rng-pci \
        -drive "file=$disks/guest,if=virtio" -drive "file=$LB_LAB/shared.disk,if=virtio,format=raw,readonly=on" \
        -netdev tap,id=lan,ifname=guest,script=no,downscript=no \
        -device virtio-net-pci,netdev=lan,mac=52:54:00:00:00:01,romfile= \
        -netdev tap,id=control,ifname=control,script=no,downscript=no \
        -device virtio-net-pci,netdev=control,mac=52:54:00:00:01:01,romfile=
}

# cgroups_of NODE: prints a container's cgroup in each hierarchy that systemd uses.
cgroups_of() {
    local hierarchy
    for hierarchy in /sys/fs/cgroup{,/systemd,/unified}; do
        [ ! -e "$hierarchy/cgroup.procs" ] || echo "$hierarchy/$LAB_ID-$1"
    done
}

start_container() {
    local disk=$disks/$1 cgroup
    mkdir -p "$disk"/{upper,work,root}
    mount -t overlay -o "index=off,lowerdir=$image/root,upperdir=$disk/upper,workdir=$disk/work" overlay "$disk/root"
    ip netns add "$1"
    ip link add "$1" up master lan type veth peer name eth0 netns "$1"
    (
        for cgroup in $(cgroups_of "$1"); do
            mkdir -p "$cgroup"
            echo $BASHPID >"$cgroup/cgroup.procs"
        done
        SYSTEMD_NSPAWN_API_VFS_WRITABLE=network exec systemd-nspawn --quiet --boot --register=no --keep-unit \
            --console=read-only --link-journal=no --resolv-conf=off --machine="$1" --directory="$disk/root" \
            --network-namespace-path="/run/netns/$1" --capability=CAP_NET_ADMIN --bind-ro="$LB_LAB/shared:/lab"
    ) >"$LB_LAB/$1.console" 2>&1 </dev/null &
    echo $! >"$scratch/$1.pid"
}

is_up() { [[ $(on "$1" systemctl is-system-running --wait) =~ running|degraded ]]; }
has_booted() { within 600 is_up "$1"; }
power_on() { start_guest && has_booted lb1; }
power_cut() { kill -KILL "$(<"$scratch/lb1.pid")" && rm "$scratch/lb1.pid"; }

# A container's kernel keeps running and would acknowledge data, so a paused container also leaves the LAN.
pause_machine() {
    if is_guest "$1"; then qemu stop; else set_frozen "$1" 1 && ip link set "$1" nomaster; fi
}

resume_machine() {
    if is_guest "$1"; then qemu cont; else ip link set "$1" master lan && set_frozen "$1" 0; fi
}

# set_frozen NODE 1|0: uses the freezer of cgroup v2, whose hierarchy comes last.
set_frozen() { echo "$2" >"$(cgroups_of "$1" | tail -n 1)/cgroup.freeze"; }

# shut_down reboot|poweroff: waits until the guest has stopped. The command's connection may break before it returns.
shut_down() {
    on lb1 systemctl "$1"
    within 600 fails is_on lb1
}
reboot_guest() { shut_down reboot && power_on; }

# stop_container NODE SIGNAL: sends the signal to the container's systemd, and releases everything except its disk.
stop_container() {
    local cgroup
    kill "-$2" "$(init_of "$1")"
    eventually fails is_on "$1"
    rm "$scratch/$1.pid"
    ip link delete "$1"
    ip netns delete "$1"
    umount "$disks/$1/root"
    for cgroup in $(cgroups_of "$1"); do
        find "$cgroup" -depth -type d -exec rmdir {} +
    done
}

# SIGRTMIN+4 makes systemd power off.
reboot_container() { stop_container "$1" RTMIN+4 && start_container "$1" && has_booted "$1"; }

discard_machines() {
    local node
    for node in "${nodes[@]}"; do
        [ -e "$scratch/$node.pid" ] || continue
        if is_guest "$node"; then power_cut; else stop_container "$node" KILL; fi
    done
    rm -rf "$disks"
    ip neighbour flush dev lan
}

# fresh_machines NODE...: discards all machines, and boots these from the image. LB_ACCEL=none makes lb1 a container.
fresh_machines() {
    local node
    discard_machines
    mkdir "$disks"
    for node; do
        if [[ $node == lb1 && ${LB_ACCEL:-} != none ]]; then start_guest; else start_container "$node"; fi
    done
    for node; do
        must "$node boots" has_booted "$node"
    done
}

# Ends a scenario that would otherwise use the host's disk, clock or kernel.
need_guest() { must "lb1 has its own kernel" is_guest lb1; }

save_journals() {
    local node
    mkdir -p "$1"
    for node in "${nodes[@]}"; do
        ! is_on "$node" || on "$node" journalctl --no-pager --output=short-precise --priority=notice --lines=2000 >"$1/$node" </dev/null
    done
}
