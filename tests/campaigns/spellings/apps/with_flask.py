"""The site in Flask."""
import json
from pathlib import Path

from flask import Flask, request

app = Flask(__name__)
for path, name in json.loads(Path(__file__).with_name("site.json").read_text()).items():
    app.add_url_rule(path, name, lambda name=name: f"served:{name}")


@app.get("/admin/<path:rest>")
def admin(rest: str) -> str:
    return "served:admin"


@app.get("/tool")
def tool() -> str:
    return "served:action" if request.args.get("action") == "delete" else "other"


@app.delete("/items/7")
def item() -> str:
    return "served:removal"
