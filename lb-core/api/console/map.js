// The traffic map: VIPs, frontends, backends and servers, joined by lines.

import { Resource, answered, cluster, get, sourceNode } from "./api.js";
import { h, redraw } from "./dom.js";
import { loadOf, serverState, total as totalLoad } from "./load.js";
import { affectsClients, problemList, problemsOf } from "./problems.js";
import { withSource } from "./source.js";
import { badge, missing, note, number, searchBox, serversLink, silent, sum } from "./widgets.js";

/** @typedef {import("./dom.js").Child} Child */

const MAX_VIPS = 30;
let search = "";
/** The IDs of the boxes that each line joins. @type {[string, string][]} */
let links = [];
let drawn = "";

/** @type {Resource<PerNode<Topology>>} */
const topology = new Resource(() => get(`lb/v1/topology?node=all&search=${encodeURIComponent(search)}`));

/** Computes the lines from the positions that the browser has given to the boxes. */
function measure() {
  const area = (/** @type {string} */ id) => document.getElementById(id)?.getBoundingClientRect();
  const map = area("map");
  const curves = links.map((ends) => {
    const [from, to] = ends.map(area);
    if (!map || !from || !to) return "";
    const [left, right] = [from.right - map.x, to.x - map.x].map(Math.round);
    const [start, end] = [from, to].map(({ y, height }) => Math.round(y + height / 2 - map.y));
    const middle = (left + right) / 2;
    return `M${left} ${start}C${middle} ${start} ${middle} ${end} ${right} ${end}`;
  });
  if (drawn === curves.join("")) return;
  drawn = curves.join("");
  redraw();
}

/** @param {Frontend} frontend @param {string} vip */
function listensOn({ addresses }, vip) {
  const hosts = addresses.map((address) => address.replace(/:\d+$/, "").replace(/[[\]]/g, ""));
  return hosts.some((host) => [vip, "::"].includes(host) || (!vip.includes(":") && ["0.0.0.0", "*", ""].includes(host)));
}

/** @param {number} rate */
const perSecond = (rate) => h("span.rate", {}, `${number(rate)}/s`);

/** @param {({mean_rate: number} | undefined)[]} copies One section as each node reports it. */
const rate = (copies) => perSecond(sum(copies.map((copy) => copy?.mean_rate ?? 0)));

/** @template {{name: string}} T @param {T[] | undefined} items @param {string} name */
const named = (items, name) => items?.find((item) => item.name === name);

/** @param {string} id @param {Child} title @param {Child} figure @param {Child[]} details */
const box = (id, title, figure, ...details) =>
  h("div.box", { id, key: id }, h("div.spread", {}, h("b", {}, title), figure), details);

/** @param {Frontend} frontend @param {Topology[]} nodes */
function frontendBox({ name, addresses, backends, has_computed_backends }, nodes) {
  const targets = [...backends, ...(has_computed_backends ? ["computed names"] : [])];
  return box(`frontend-${name}`, name, rate(nodes.map((node) => named(node.frontends, name))),
    h("small", {}, addresses.join(", ")),
    targets.length > 0 && h("small", {}, `→ ${targets.join(", ")}`),
    problemList(problemsOf("frontend", { name })),
  );
}

/** @param {Backend} backend @param {Topology[]} nodes */
function backendRow({ name, usable, total, servers }, nodes) {
  const copies = nodes.map((node) => named(node.backends, name));
  const href = serversLink(`${name}/`);
  const members = servers.map((server) => {
    const load = totalLoad(copies.flatMap((copy) => named(copy?.servers, server.name) ?? []).map(loadOf));
    const [severity, state] = serverState(server, problemsOf("server", load));
    const id = `server-${name}/${server.name}`;
    links.push([`backend-${name}`, id]);
    return h("div.box.server.spread", { id, key: id },
      badge(severity, severity === "ok" ? server.name : `${server.name} · ${state}`),
      perSecond(load.rate),
    );
  });
  const problems = problemsOf("backend", { name });
  const level = problems.find(affectsClients)?.severity ?? (usable > 0 ? "ok" : "idle");
  const health = total === 0 ? badge("idle", "No servers") : badge(level, `${usable} of ${total} available`);
  return h("div.pair", { key: name },
    box(`backend-${name}`, h("a", { href }, name), rate(copies), health, problemList(problems)),
    h("div.members", {}, members, total > servers.length && h("a", { href }, `${total - servers.length} more`)),
  );
}

export function map() {
  const all = topology.read() ?? [];
  const nodes = answered(all).map(({ body }) => body);
  const filter = searchBox("Filter by frontend or backend", search, (text) => {
    search = text;
    topology.expire();
  });
  if (nodes.length === 0 || !sourceNode()) return [filter, note("Loading…")];
  const { frontends, backends, omitted } = nodes[0];
  const vips = cluster.read()?.vips ?? [];
  const hidden = omitted + Math.max(0, vips.length - MAX_VIPS);
  links = [];
  for (const frontend of frontends) {
    const id = `frontend-${frontend.name}`;
    for (const { address } of vips) if (listensOn(frontend, address)) links.push([`vip-${address}`, id]);
    for (const name of frontend.backends) links.push([id, `backend-${name}`]);
  }
  queueMicrotask(measure);
  const vipBoxes = vips.slice(0, MAX_VIPS).map(({ address, holder }) =>
    box(`vip-${address}`, address, false, holder ? badge("ok", `On ${holder}`) : badge("critical", "No reachable holder")),
  );
  const boxes = h("div", { id: "map" },
    h("svg", { "aria-hidden": "true" }, h("path", { d: drawn })),
    vips.length > 0 && h("section", { key: "vips" }, h("h2", {}, "VIPs"), vipBoxes),
    h("section", {}, h("h2", {}, "Frontends"), frontends.map((one) => frontendBox(one, nodes))),
    h("section.wide", {}, h("h2", {}, "Backends and servers"), backends.map((one) => backendRow(one, nodes))),
  );
  return [
    filter,
    missing(silent(all)),
    ...withSource(answered(all)[0].node, boxes),
    hidden > 0 && note(`${hidden} more are not shown. Backends with problems come first; filter to find others.`),
  ];
}
