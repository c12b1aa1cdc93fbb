# shellcheck shell=bash
# Boots Debian containers with systemd, each with a private network. Source this file in the project's root.
offline=(haproxy live-build man-db needrestart openssl pebble rpm)
debian=$PWD/target/systemd/debian-$(echo "${offline[@]}" | cksum | cut -d' ' -f1)
declare -A supervisors=() inits=()

if [ "$(id -u)" -ne 0 ]; then
    echo "$0: must run as root" >&2
    exit 1
fi
if ! command -v debootstrap >/dev/null || ! command -v systemd-nspawn >/dev/null || ! command -v rpmbuild >/dev/null; then
    echo "$0: a tool is missing: apt-get install debootstrap systemd-container rpm" >&2
    exit 1
fi

# The base system is built once; tests write to a temporary overlay. The packages that they install
# are downloaded in advance.
if [ ! -d "$debian" ]; then
    rm -rf "$debian.new"
    mkdir -p "$debian.new"
    debootstrap --variant=minbase --include=systemd-sysv,dbus,iproute2,nftables,procps,psmisc,socat,curl,adduser,rsyslog,logrotate \
        bookworm "$debian.new"
    echo 'APT::Install-Recommends false;' >"$debian.new/etc/apt/apt.conf.d/offline"
    chroot "$debian.new" apt-get update -q
    chroot "$debian.new" apt-get install -q -y --download-only "${offline[@]}"
    mv "$debian.new" "$debian"
fi

# LB_PACKAGES names a directory with finished packages, for this architecture only.
if [ -z "${LB_PACKAGES:-}" ]; then
    # The same binary can stand in for lb-aws-lc, so these packages must not stay in target/dist.
    export LB_BINARY=${LB_BINARY:-target/release/lb} LB_PACKAGES=$PWD/target/systemd/packages
    LB_FORMATS="archive deb rpm" LB_AWS_LC_BINARY=${LB_AWS_LC_BINARY:-$LB_BINARY} packaging/release
    rm -rf "$LB_PACKAGES"
    mv target/dist "$LB_PACKAGES"
fi

hierarchies=()
for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
    [ ! -e "$hierarchy/cgroup.procs" ] || hierarchies+=("$hierarchy")
done

# spawn MACHINE [OPTION]...: executes systemd-nspawn. If the host does not run systemd, creates the cgroups first.
spawn() {
    local options=(--quiet --boot --register=no --private-network --volatile=overlay --console=read-only --machine="$1") hierarchy
    if [ ! -d /run/systemd/system ]; then
        options+=(--keep-unit)
        for hierarchy in "${hierarchies[@]}"; do
            mkdir -p "$hierarchy/$1"
            echo "$BASHPID" >"$hierarchy/$1/cgroup.procs"
        done
    fi
    # Several containers can share the base system, because none writes to it.
    SYSTEMD_NSPAWN_LOCK=0 exec systemd-nspawn "${options[@]}" "${@:2}" --directory="$debian" \
        --bind-ro="$(realpath "$LB_PACKAGES"):/packages" --bind-ro="$PWD/tests/project/systemd:/trial"
}

# boot NAME [OPTION]...: starts a container, and waits until it has booted.
boot() {
    local console=target/systemd/$1.log
    spawn "lb-$1-$$" "${@:2}" >"$console" 2>&1 </dev/null &
    supervisors[$1]=$!
    for _ in $(seq 180); do
        inits[$1]=$(pgrep --parent "${supervisors[$1]}" --exact systemd) &&
            on "$1" systemctl --quiet is-active multi-user.target 2>/dev/null && return
        sleep 1
    done
    echo "$0: systemd did not boot in the container:" >&2
    tail "$console" >&2
    exit 1
}

# on NAME COMMAND...: runs a command in a container.
on() {
    nsenter --target "${inits[$1]}" --all env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive RATE="${RATE:-}" "${@:2}"
}

# Stops all containers, and saves their journals.
halt() {
    local name hierarchy
    for name in "${!supervisors[@]}"; do
        on "$name" journalctl --no-pager --output=short-precise >"target/systemd/$name.journal" || true
        kill "${supervisors[$name]}" 2>/dev/null || true
        wait "${supervisors[$name]}" || true
        for hierarchy in "${hierarchies[@]}"; do
            [ ! -d "$hierarchy/lb-$name-$$" ] || find "$hierarchy/lb-$name-$$" -depth -type d -exec rmdir {} +
        done
    done
    supervisors=()
}
trap halt EXIT
