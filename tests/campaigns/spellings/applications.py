"""Real application servers that all hold the same site. A response names its resource as `served:NAME`."""
import contextlib
import glob
import json
import os
import re
import shutil
import subprocess
import textwrap
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path

import ports
from lab import http1, sockets
from lab.messages import HOST, Headers, Message
from lab.processes import spawn
from lab.waits import until
from ports import LOOPBACK

APPS = Path(__file__).resolve().parent / "apps"
# The resource at each path. The applications add those that depend on a prefix, the host, the query or the method.
RESOURCES: dict[str, str] = json.loads((APPS / "site.json").read_text())
RESOURCE_ARGUMENTS = [f"{path}={name}" for path, name in RESOURCES.items()]
TIMEOUT_SECONDS = 90
APACHE_MODULES = ("mpm_event", "authz_core", "dir", "alias", "proxy", "proxy_fcgi")

# The commands that serve an application on a port. The stack holds any further ports.
Commands = list[list[str]]
Recipe = Callable[[int, ExitStack], Commands]


class Unavailable(Exception):
    """An application is not installed, or did not start."""


def program(name: str) -> str:
    if not (path := shutil.which(name) or shutil.which(name, path="/usr/sbin")):
        raise Unavailable(f"{name} is not installed")
    return path


def installed_file(pattern: str) -> str:
    if not (paths := glob.glob(pattern)):
        raise Unavailable(f"{pattern} is not installed")
    return max(paths)


def write_documents() -> None:
    """Writes the site for nginx and Apache, whose workers may run as another user."""
    documents = {f"www{path}": f"served:{name}" for path, name in RESOURCES.items()}
    documents["www/admin/users"] = "served:admin"
    documents["www/tool.php"] = '<?php if (($_GET["action"] ?? "") === "delete") echo "served:action";'
    documents["www/item.php"] = '<?php if ($_SERVER["REQUEST_METHOD"] === "DELETE") echo "served:removal";'
    documents["panel/panel"] = "served:panel"

    os.umask(0o022)
    Path.cwd().chmod(0o755)
    for name, text in documents.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def nginx(port: int, _: ExitStack) -> Commands:
    temporary_paths = " ".join(f"{kind}_temp_path nginx-{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    Path("nginx.conf").write_text(f"""
        daemon off;
        master_process off;
        pid nginx.pid;
        events {{}}
        http {{
            access_log off;
            {temporary_paths}
            server {{
                listen {LOOPBACK}:{port};
                root www;
                location /admin/ {{ try_files $uri /admin/users =404; }}
            }}
            server {{
                listen {LOOPBACK}:{port};
                server_name admin.site.test;
                root panel;
            }}
        }}
    """)
    return [[program("nginx"), "-p", os.getcwd(), "-e", "stderr", "-c", "nginx.conf"]]


def apache(port: int, stack: ExitStack) -> Commands:
    root = os.getcwd()
    php_address = f"{LOOPBACK}:{ports.reserve(stack)}"
    # Both programs ignore the user and group unless root starts them.
    Path("php.conf").write_text(textwrap.dedent(f"""
        [global]
        error_log = {root}/apache.log
        [www]
        user = nobody
        group = nogroup
        listen = {php_address}
        pm = static
        pm.max_children = 1
    """))
    modules = "\n".join(f"LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so" for name in APACHE_MODULES)
    Path("apache.conf").write_text(f"""
        {modules}
        ServerName site.test
        Listen {LOOPBACK}:{port}
        PidFile apache.pid
        ErrorLog apache.log
        User nobody
        Group nogroup
        <FilesMatch "\\.php$">
            SetHandler proxy:fcgi://{php_address}
        </FilesMatch>
        <Directory {root}/www/admin>
            FallbackResource /admin/users
        </Directory>
        <VirtualHost *>
            DocumentRoot {root}/www
            Alias /tool {root}/www/tool.php
            Alias /items/7 {root}/www/item.php
        </VirtualHost>
        <VirtualHost *>
            ServerName admin.site.test
            DocumentRoot {root}/panel
        </VirtualHost>
    """)
    return [
        [installed_file("/usr/sbin/php-fpm*"), "--nodaemonize", "-n", "--fpm-config", f"{root}/php.conf"],
        [program("apache2"), "-DFOREGROUND", "-d", root, "-f", "apache.conf"],
    ]


def gunicorn(module: str) -> Recipe:
    return lambda port, _: [[program("gunicorn"), "--bind", f"{LOOPBACK}:{port}", "--pythonpath", str(APPS), f"{module}:app"]]


def node(script: str) -> Recipe:
    return lambda port, _: [[program("node"), str(APPS / script), LOOPBACK, str(port)]]


def tomcat(port: int, _: ExitStack) -> Commands:
    jars = [installed_file(f"/usr/share/java/tomcat10-{name}.jar") for name in ("embed-core", "annotations-api")]
    java = [program("java"), "-XX:TieredStopAtLevel=1", "--class-path", ":".join(jars)]
    return [[*java, str(APPS / "WithTomcat.java"), LOOPBACK, str(port), *RESOURCE_ARGUMENTS]]


def go(port: int, _: ExitStack) -> Commands:
    build = subprocess.run([program("go"), "build", APPS / "with_go.go"], capture_output=True, text=True)
    if build.returncode:
        raise Unavailable(build.stderr)
    return [["./with_go", f"{LOOPBACK}:{port}", *RESOURCE_ARGUMENTS]]


RECIPES: dict[str, Recipe] = {
    "nginx": nginx,
    "apache": apache,
    "flask": gunicorn("with_flask"),
    "django": gunicorn("with_django"),
    "express": node("with_express.js"),
    "node-url": node("with_url.js"),
    "tomcat": tomcat,
    "go": go,
}


def served_resource(port: int, line: str, headers: Headers) -> str | None:
    request = http1.encode(Message(line, [*headers, ("connection", "close")]))
    try:
        response = sockets.exchange((LOOPBACK, port), request, TIMEOUT_SECONDS).decode("latin1")
    except ConnectionResetError:
        return None  # The application closed the connection before it had read a malformed request.
    marker = re.search("served:([a-z]+)", response)
    return marker[1] if marker and Message(response).status == "200" else None


def is_ready(port: int) -> bool:
    with contextlib.suppress(ConnectionRefusedError):
        # Apache passes this path to PHP.
        return served_resource(port, "GET /setup.php HTTP/1.1", [("host", HOST)]) == "setup"
    return False


def start(name: str, stack: ExitStack) -> int:
    """Runs an application until `stack` closes, and returns its port."""
    port = ports.reserve(stack)
    log = Path(f"{name}.log")
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "1"}
    processes = []
    for command in RECIPES[name](port, stack):
        # Apache signals its whole process group when it stops.
        process = spawn(command, log, env=environment, start_new_session=True)
        stack.callback(process.wait)
        stack.callback(process.terminate)
        processes.append(process)

    until(lambda: any(process.poll() is not None for process in processes) or is_ready(port), TIMEOUT_SECONDS)
    if not is_ready(port):
        raise Unavailable(f"it does not serve the site:\n{log.read_text()}")
    return port


class Applications:
    def __init__(self, names: Iterable[str], stack: ExitStack) -> None:
        self.ports: dict[str, int] = {}
        # The reason for each application that is unavailable.
        self.missing: dict[str, str] = {}
        self.cache: dict[tuple[str, Headers], dict[str, str | None]] = {}

        write_documents()
        for name in names:
            try:
                self.ports[name] = start(name, stack)
            except Unavailable as error:
                self.missing[name] = str(error)

    def serving(self, resource: str, line: str, headers: Headers) -> list[str]:
        """Returns the applications that respond to a request with `resource`."""
        key = (line, tuple(headers))
        if key not in self.cache:
            self.cache[key] = {name: served_resource(port, line, headers) for name, port in self.ports.items()}
        return [name for name, served in self.cache[key].items() if served == resource]
