"""Runs containerd and a kubelet on a lab machine that control_plane.py has configured."""
import contextlib
import json
from pathlib import Path

from machines import COUNTERPARTS, require, wait_until

CTR = "ctr --namespace k8s.io"
# The kubelet requires these settings, which no namespace isolates. It reads them from files, so that the host keeps its own.
KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000, "kernel/keys/root_maxbytes": 25000000,
}


def start(node):
    start_containerd(node)
    node.write("kubelet.json", json.dumps({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "staticPodPath": "/etc/kubernetes/manifests",
        "authentication": {"x509": {"clientCAFile": "/etc/kubernetes/pki/ca.crt"}},
        # Several kubelets share one host, so none may manage its resources.
        "protectKernelDefaults": True,
        "cgroupsPerQOS": False,
        "enforceNodeAllocatable": [],
        "evictionHard": {"memory.available": "0%"},
        "failSwapOn": False,
        "localStorageCapacityIsolation": False,
        "oomScoreAdj": 0,
    }))
    mounts = "".join(f"file=$(mktemp -p /run); echo {value} >$file; mount --bind $file /proc/sys/{name}; "
                     for name, value in KERNEL_SETTINGS.items())
    node.start(["unshare", "--mount", "sh", "-ec", f"{mounts} exec kubelet --config kubelet.json --node-ip {node.address} "
                f"--root-dir {node.disk}/kubelet --kubeconfig /etc/kubernetes/kubelet.conf"], log="kubelet")


def start_containerd(node):
    # The machine's /var is an overlay, which cannot hold the layers of another.
    root = node.disk / "containerd"
    is_first_start = not root.exists()
    node.write("/etc/containerd/config.toml", f"""
        version = 2
        root = "{root}"
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "localhost/lb-pause:latest"
        restrict_oom_score_adj = true
    """)
    node.start([require("containerd", "kubernetes"), "--log-level=warn"], log="containerd")
    wait_until(lambda: node.run(f"{CTR} version"), f"containerd on {node}")
    if is_first_start:
        node.run(f"{CTR} images import {COUNTERPARTS}/kubernetes/images.tar", timeout=400)
        node.run(f"{CTR} images tag localhost/lb-recipe:latest localhost/lb:latest")


def forward_lb_command(node):
    """Replaces the machine's `lb` by a script that runs the one in the pod, even while the API is down."""
    node.write("/usr/sbin/lb", f"""#!/bin/bash
        containers=$({CTR} containers list --quiet 'labels."io.kubernetes.container.name"==lb')
        running=$({CTR} tasks list --quiet | grep -Fx "$containers") || exit 3
        exec runc --root /run/containerd/runc/k8s.io exec "$running" lb "$@"
    """, 0o755)


def remove_cgroups():
    """Removes the empty cgroups that containers leave behind in a power cut. The kernel keeps those in use."""
    for directory in Path("/sys/fs/cgroup").glob("**/k8s.io/*"):
        with contextlib.suppress(OSError):
            directory.rmdir()
