"""A Kubernetes control plane with stacked etcd on lab machines.

kubeadm generates the certificates, the kubeconfigs and the API server's command line. Its images need a registry, so
etcd and the API server run as plain processes.
"""
import json
import re

from machines import COUNTERPARTS, require, wait_until

PROGRAMS = COUNTERPARTS / "kubernetes/bin"
PKI = "/etc/kubernetes/pki"
# The files that `kubeadm join --control-plane` downloads.
SHARED_FILES = ["sa.key", "sa.pub", *(f"{ca}.{kind}" for ca in ("ca", "front-proxy-ca", "etcd/ca") for kind in ("crt", "key"))]
START_TIMEOUT = 400


def configure(node, endpoint, first):
    """Generates the node's files, with the certificate authorities of the node `first`."""
    require(PROGRAMS / "kubeadm", "kubernetes")
    node.environment["PATH"] = f"{PROGRAMS}:{node.environment['PATH']}"
    node.environment["KUBECONFIG"] = "/etc/kubernetes/admin.conf"
    node.run("rm -rf /etc/kubernetes /var/lib/etcd")
    if node is not first:
        for name in SHARED_FILES:
            node.write(f"{PKI}/{name}", first.read(f"{PKI}/{name}"), 0o600)
    node.write("kubeadm.yaml", json.dumps({
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "ClusterConfiguration",
        "controlPlaneEndpoint": endpoint,
        # Without a version, kubeadm would query the internet.
        "kubernetesVersion": node.run("kubeadm version --output=short"),
        "encryptionAlgorithm": "ECDSA-P256",
    }))
    for phase in ("certs all", "kubeconfig all", "control-plane apiserver"):
        run_phase(node, phase)
    node.run("mv /etc/kubernetes/manifests/kube-apiserver.yaml /etc/kubernetes")


def run_phase(node, phase):
    return node.run(f"kubeadm init phase {phase} --config kubeadm.yaml")


def peer_url(node):
    return f"http://{node.address}:2380"


def add_etcd_member(node, first):
    etcdctl = (f"etcdctl --endpoints=https://127.0.0.1:2379 --command-timeout=60s --dial-timeout=60s --cacert={PKI}/etcd/ca.crt "
               f"--cert={PKI}/apiserver-etcd-client.crt --key={PKI}/apiserver-etcd-client.key")
    wait_until(lambda: first.run(f"{etcdctl} member add {node} --peer-urls={peer_url(node)}"), f"etcd to admit {node}", interval=2)


def start(node, members):
    """Starts etcd and the API server, and waits until they are ready. `members` includes `node`."""
    node.start([
        "etcd", f"--name={node}", "--data-dir=/var/lib/etcd", "--heartbeat-interval=300", "--election-timeout=3000",
        "--initial-cluster=" + ",".join(f"{member}={peer_url(member)}" for member in members),
        "--initial-cluster-state=" + ("new" if members == [node] else "existing"),
        f"--listen-peer-urls={peer_url(node)}", f"--initial-advertise-peer-urls={peer_url(node)}",
        "--listen-client-urls=https://127.0.0.1:2379", "--advertise-client-urls=https://127.0.0.1:2379",
        f"--cert-file={PKI}/etcd/server.crt", f"--key-file={PKI}/etcd/server.key",
    ], log="etcd")
    flags = re.findall(r"- (--\S+)", node.read("/etc/kubernetes/kube-apiserver.yaml"))
    # The server exits if its start takes too long. A kubelet would restart it too.
    node.start(f"until kube-apiserver --etcd-readycheck-timeout=9s --etcd-healthcheck-timeout=9s {' '.join(flags)}; "
               "do sleep 1; done", log="apiserver")
    wait_until(lambda: is_ready(node, f"{node.address}:6443"), f"the API server of {node}", START_TIMEOUT, interval=2)


def is_ready(client, endpoint):
    return client.run(f"curl -fsS --max-time 20 --cacert {PKI}/ca.crt https://{endpoint}/readyz") == "ok"
