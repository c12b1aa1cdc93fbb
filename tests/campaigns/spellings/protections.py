"""The usual ways in which a configuration closes a resource."""
from dataclasses import dataclass


@dataclass(frozen=True)
class Protection:
    name: str
    # The name that an application's response contains if it serves the protected request.
    resource: str
    target: str
    # The condition of the frontend's refusing rule, if it has one. A bare `if` refuses everyone but the staff.
    condition: str | None = None
    # The `http-request` rules before the refusing one.
    rules: tuple[str, ...] = ()
    # The `use_backend` rule before the ordinary routes.
    route: str | None = None
    method: str = "GET"
    host: str = "site.test"
    # A path that stays open, which spellings with `..` start or end with.
    open_path: str = "/public/page"
    # The kinds of change that are drawn more often. Each entry adds one to the weight of its kind.
    emphasis: tuple[str, ...] = ()


MAP_NAME = "paths.map"
MAP = "/admin closed\n/public open\n"

ADMIN = "/admin/users"
ADMIN_HOST = "admin.site.test"
PUBLIC = "/public/ /api/v4/ /_matrix/ /dav/ /bucket/ /img/ /npm/ /shop/ /wiki/ /cool/ /my%20files/"
API = (
    "^/(public/.*|users/[^/]+|api/v4/projects/[^/]+/(issues|repository/.*)"
    "|_matrix/client/v3/rooms/[^/]+/event/[^/]+|npm/[^/]+)$"
)
ON_HOST = ("host",) * 14
ON_ALLOW_LIST = ("dots-before",) * 8 + ("parameter", "escaped-slash") * 3

PROTECTIONS = [
    Protection("path", "metrics", "/metrics", "if { path /metrics }"),
    Protection("path_beg", "admin", ADMIN, "if { path_beg /admin }"),
    Protection("path_beg-i", "admin", ADMIN, "if { path_beg -i /admin/ }"),
    Protection("folder", "admin", "/admin/", "if { path_beg /admin/ }"),
    Protection("path_end", "dump", "/backup/db.sql", "if { path_end .sql .bak }"),
    Protection("script", "setup", "/setup.php", "if { path_end -i /setup.php }"),
    Protection("path_dir", "keys", "/app/internal/keys", "if { path_dir internal }"),
    Protection("path_reg", "secrets", "/v1/secrets", "if { path_reg ^(/v[0-9]+)?/secrets }"),
    Protection("path_sub", "git", "/.git/config", "if { path_sub /.git/ /.env }"),
    Protection("escaped", "staff", "/staff%20only/pay", "if { path_beg /staff%20only/ }"),
    Protection("url_dec", "admin", ADMIN, "if { path,url_dec -m beg -i /admin }"),
    Protection("url_beg", "admin", ADMIN, "if { url_beg /admin }"),
    Protection("base", "admin", ADMIN, "if { base_beg site.test/admin }", emphasis=ON_HOST),
    Protection("map", "admin", ADMIN, f"if {{ path,map_beg({MAP_NAME}) -m str closed }}"),
    Protection("variable", "admin", ADMIN, "if { var(txn.path) -m beg /admin }", rules=("set-var(txn.path) path",)),
    Protection("exception", "admin", ADMIN, "if { path_beg /admin } !{ path /admin/login }", open_path="/admin/login"),
    Protection("unless", "admin", ADMIN, f"unless {{ path_beg {PUBLIC} }}", emphasis=ON_ALLOW_LIST),
    Protection(
        "allow", "secrets", "/v1/secrets", "if", emphasis=ON_ALLOW_LIST,
        rules=(f"allow if {{ path_beg {PUBLIC} }}", "allow if { path_end .css .js }"),
    ),
    Protection("allow-reg", "tokens", "/users/7/tokens", f"unless {{ path_reg {API} }}", emphasis=ON_ALLOW_LIST),
    Protection("backend", "admin", ADMIN, route="closed if { path_beg /admin }"),
    Protection("unrouted", "metrics", "/metrics", route=f"assets unless {{ path_beg {PUBLIC} }}", emphasis=ON_ALLOW_LIST),
    Protection("stripped", "admin", "/site/admin/users", "if { path_beg /site/admin }", open_path="/site/public/page"),
    Protection("host", "panel", "/panel", "if { hdr(host) -i admin.site.test }", host=ADMIN_HOST, emphasis=ON_HOST),
    Protection(
        "host-variable", "panel", "/panel", "if { var(txn.host) -m str admin.site.test }", host=ADMIN_HOST, emphasis=ON_HOST,
        rules=("set-var(txn.host) req.hdr(host),field(1,:),lower",),
    ),
    Protection(
        "host-backend", "panel", "/panel", route="closed if { hdr(host) admin.site.test }", host=ADMIN_HOST, emphasis=ON_HOST,
    ),
    Protection("host-port", "panel", "/panel", "unless { hdr(host) -i site.test:8080 }", host=ADMIN_HOST, emphasis=ON_HOST),
    Protection("query", "action", "/tool?action=delete", "if { urlp(action) -m str delete }", emphasis=("query",) * 14),
    Protection(
        "method", "removal", "/items/7", "if { method DELETE PUT } { path_beg /items/ }", method="DELETE",
        emphasis=("method",) * 14,
    ),
]
