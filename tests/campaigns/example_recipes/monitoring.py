"""Checks lab machines with `lb status`, and with the shipped alert rules in a real Prometheus."""
import contextlib
import json
import tempfile

from machines import ROOT, wait_until

ADDRESS = "127.0.0.1:19090"
# Rules with rate() or increase() need several samples.
MIN_SCRAPES = 5


def assert_healthy(nodes, observer, port=8404):
    """Waits until no node reports a problem, and checks that no alert is then pending or firing.

    A new Prometheus runs on the machine `observer`, so that the test's earlier crashes do not count.
    """
    for node in nodes:
        wait_until(lambda: node.run("lb status"), f"{node} to report no problem")
    with prometheus(observer, [f"{node.address}:{port}" for node in nodes]):
        scraped = f"count_over_time(haproxy_process_build_info[5m]) >= {MIN_SCRAPES}"
        wait_until(lambda: len(query(observer, scraped)) == len(nodes), "Prometheus to scrape every node", interval=1)
        wait_until(lambda: assert_no_alert(observer), "all alerts to be inactive", timeout=60, interval=1)
    for node in nodes:
        wait_until(lambda: node.run("lb status"), f"{node} still to report no problem", timeout=30)


def assert_no_alert(observer):
    """Returns the alert rules, all of which must have been evaluated and be inactive."""
    rules = [rule for group in api(observer, "rules?type=alert")["groups"] for rule in group["rules"]]
    active = [(rule["name"], rule["health"], rule["alerts"]) for rule in rules if rule["health"] != "ok" or rule["alerts"]]
    assert not active, active
    return rules


def query(observer, expression):
    return api(observer, "query", "--data-urlencode", f"query={expression}")["result"]


def api(observer, path, *options):
    return json.loads(observer.run(["curl", "-fsS", *options, f"http://{ADDRESS}/api/v1/{path}"]))["data"]


@contextlib.contextmanager
def prometheus(observer, targets):
    directory = tempfile.mkdtemp(dir=observer.disk)
    observer.write(f"{directory}/prometheus.yml", json.dumps({
        "global": {"scrape_interval": "2s", "evaluation_interval": "2s"},
        "rule_files": [f"{ROOT}/examples/monitoring/*-alerts.yml"],
        "scrape_configs": [{"job_name": "lb", "static_configs": [{"targets": targets}]}],
    }))
    process = observer.start(["prometheus", f"--config.file={directory}/prometheus.yml", "--log.level=warn",
                              f"--storage.tsdb.path={directory}/data", f"--web.listen-address={ADDRESS}"], log="prometheus")
    try:
        yield
    finally:
        process.kill()
        process.wait()
