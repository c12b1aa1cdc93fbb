// The site in plain Node.js, routed with the standard URL class. The arguments are the address and the port.
const http = require("http");
const resources = require("./site.json");

function resource(request) {
  let url;
  try {
    url = new URL(request.url, `http://${request.headers.host}`);
  } catch {
    return undefined;
  }

  const path = url.pathname;
  for (const [route, name] of Object.entries(resources)) {
    if (encodeURI(route) === path) return name;
  }
  if (path.startsWith("/admin/")) return "admin";
  if (path === "/tool" && url.searchParams.get("action") === "delete") return "action";
  if (path === "/items/7" && request.method === "DELETE") return "removal";
  if (path === "/panel" && url.hostname === "admin.site.test") return "panel";
  return undefined;
}

const server = http.createServer((request, response) => {
  const name = resource(request);
  response.end(name ? `served:${name}` : "other");
});
const [address, port] = process.argv.slice(2);
server.listen(Number(port), address);
