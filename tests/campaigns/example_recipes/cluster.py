"""Operates an lb cluster on lab machines, with the commands of the manual."""
from machines import wait_until


def form(nodes, init_options):
    """Starts lb on all nodes. Only the first needs /etc/haproxy/haproxy.cfg."""
    first, *others = nodes
    first.run(f"lb cluster init --no-start {init_options}")
    first.start_lb()
    for node in others:
        join(node, first)
    wait_until(lambda: first.run("lb cluster status"), "the cluster to form")


def join(node, member):
    token = wait_until(lambda: member.run(f"lb cluster invite {node}"), f"an invitation for {node}")
    node.run("lb cluster join --no-start -", input=token)
    node.start_lb()
    wait_until(lambda: "quorum: yes" in node.run("lb ctl show cluster"), f"{node} to join")


def holds(node, vip):
    """Checks that the node reports itself as the holder and, unless `vip` is None, has that address."""
    if not node.is_on or (vip and not node.run(f"ip -o address show to {vip}")):
        return False
    return f"holder: {node}" in node.attempt("lb ctl show cluster").stdout.splitlines()


def holder(nodes, vip=None):
    """Waits until exactly one of the running nodes is the holder, and returns it."""
    def only_holder():
        holders = [node for node in nodes if holds(node, vip)]
        assert len(holders) == 1, f"the holders are {holders}"
        return holders[0]

    return wait_until(only_holder, "one holder")


def planned_move(nodes, vip=None):
    """Keeps the holder in maintenance until another node has taken over, and returns that node."""
    old = holder(nodes, vip)
    old.run("lb cluster maintenance on")
    new = holder([node for node in nodes if node is not old], vip)
    wait_until(lambda: old.attempt("lb cluster maintenance off").returncode == 0, f"{old} to leave maintenance")
    return new
