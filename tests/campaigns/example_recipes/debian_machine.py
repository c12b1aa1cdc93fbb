"""Lab machines that boot a minimal Debian with systemd and sshd, and lb's package for them."""
import os
import shutil
import subprocess
from pathlib import Path

from machines import COUNTERPARTS, ROOT, Machine, require, wait_until

SYSTEM = COUNTERPARTS / "ansible/debian"
HIERARCHIES = [Path("/sys/fs/cgroup", name) for name in ("", "systemd", "unified")]


class DebianMachine(Machine):
    """Runs its commands in a container that has the machine's network, and in which lb is not installed."""

    _init = None

    def power_on(self):
        assert SYSTEM.is_dir(), f"{SYSTEM} is missing; run tests/campaigns/example_recipes/install/ansible"
        nspawn = require("systemd-nspawn", "ansible")
        super().power_on()
        guest = self.disk / "guest"
        supervisor = self.start(f"""
            mkdir -p {guest}/{{upper,work,root}}
            mount -t overlay -o index=off,lowerdir={SYSTEM},upperdir={guest}/upper,workdir={guest}/work overlay {guest}/root
            echo {self} >{guest}/root/etc/hostname
            echo 127.0.0.1 localhost {self} >{guest}/root/etc/hosts
            for cgroup in {" ".join(map(str, self.cgroups()))}; do mkdir "$cgroup"; echo $$ >"$cgroup/cgroup.procs"; done
            exec {nspawn} --quiet --boot --register=no --keep-unit --console=read-only --machine={self} \
                --network-namespace-path=/proc/{self.pid}/ns/net --capability=CAP_NET_ADMIN --directory={guest}/root \
                systemd.journald.forward_to_console=1 systemd.journald.max_level_console=notice \
                systemd.mask=timers.target systemd.mask=console-getty.service
            """, log="console", env={"SYSTEMD_NSPAWN_API_VFS_WRITABLE": "network"})

        def find_init():
            return self.attempt(f"pgrep --parent {supervisor.pid} --exact systemd").stdout.strip()

        wait_until(lambda: supervisor.poll() is not None or find_init(), f"systemd on {self}")
        self._init = find_init()
        assert self._init, f"{self} did not boot"
        wait_until(lambda: self.run("systemctl is-active ssh"), f"sshd on {self}")

    def power_cut(self):
        self._init = None
        super().power_cut()
        for cgroup in self.cgroups():
            wait_until(lambda: remove_cgroup(cgroup), f"the processes in {cgroup} to end")

    def wipe(self):
        """Returns the disk to a fresh Debian system."""
        assert not self.is_on, f"{self} is running"
        shutil.rmtree(self.disk / "guest")

    def cgroups(self):
        return [path / f"lb-{self.disk.parent.name}-{self}" for path in HIERARCHIES if (path / "cgroup.procs").exists()]

    def command(self, command, user=None):
        if not self._init:
            return super().command(command, user)
        assert user is None, "the container runs commands as root"
        if isinstance(command, str):
            command = ["bash", "-e", "-o", "pipefail", "-c", command]
        return ["nsenter", "--target", self._init, "--all", "env", "-i", "PATH=/usr/sbin:/usr/bin", *map(str, command)]


def remove_cgroup(cgroup):
    for directory, _, _ in os.walk(cgroup, topdown=False):
        os.rmdir(directory)
    return True


def build_package(version, directory, program=os.environ["LB_PROGRAM"]):
    """Builds lb's Debian package without its documentation, under any version number, and returns its path."""
    root = directory / f"package-{version}"
    subprocess.run(["bash", "-ec", """
        install -D --strip "$1" "$0/usr/sbin/lb"
        install -D -m 644 -t "$0/usr/lib/systemd/system" packaging/shipped/lb.service
        install -D -m 644 packaging/shipped/default "$0/etc/default/lb"
        packaging/debian/build lb "$(uname -m)" "$0"
        rm -r "$0"
        """, root, program], cwd=ROOT, check=True, env=os.environ | {
        "VERSION": version, "DIST": f"{root}.deb", "SOURCE_DATE_EPOCH": "1", "LB_MAINTAINER": "lb <noreply@lb.invalid>",
    })
    return Path(f"{root}.deb")
