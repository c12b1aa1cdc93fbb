// The site in Express. The arguments are the address and the port.
const express = require("express");
const resources = require("./site.json");

const app = express();
for (const [path, name] of Object.entries(resources)) {
  app.get(encodeURI(path), (_, response) => response.send(`served:${name}`));
}
app.use("/admin", (_, response) => response.send("served:admin"));
app.get("/tool", (request, response) => response.send(request.query.action === "delete" ? "served:action" : "other"));
app.delete("/items/7", (_, response) => response.send("served:removal"));
app.get("/panel", (request, response) => response.send(request.hostname === "admin.site.test" ? "served:panel" : "other"));

const [address, port] = process.argv.slice(2);
app.listen(Number(port), address);
