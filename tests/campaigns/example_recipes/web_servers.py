"""The two nginx servers behind the recipes for HTTP."""
from machines import wait_until

# The servers pass /slow to this port of the test, which decides when to respond.
SLOW_PORT = 8081
CONFIG = """
daemon off;
master_process off;
events {}
http {
    access_log off;
    server {
        listen 8080;
        location / { return 200 "via $remote_addr"; }
        location /client { return 200 "$http_x_forwarded_for"; }
        location /admin { return 200 "admin"; }
        location /slow { proxy_pass http://%s:%d; }
    }
}
"""


def start(test):
    servers = [test.machine("web1", "10.0.0.11"), test.machine("web2", "10.0.0.12")]
    for server in servers:
        server.write("/etc/nginx/nginx.conf", CONFIG % (test.gateway, SLOW_PORT))
        server.start("nginx -e stderr", log="nginx")
        wait_until(lambda: server.run("curl -fsS http://127.0.0.1:8080/health"), f"nginx on {server}")
    return servers
