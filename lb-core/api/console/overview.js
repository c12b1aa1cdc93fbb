// The first view: the problems, the nodes, and the traffic.

import { Resource, act, cluster, get, hasRole, report, user } from "./api.js";
import { charts } from "./chart.js";
import { h } from "./dom.js";
import { eventList } from "./timeline.js";
import { badge, button, clock, note, number, panel, serversLink } from "./widgets.js";

const MAX_VIPS = 6;
/** Problems of one code beyond this number are folded. */
const MAX_SIMILAR = 3;
/** The view that shows the object of a problem, by the start of its code. @type {[RegExp, (object: string) => string][]} */
const LINKS = [
  [/^frontend-/, (name) => serversLink(name, "frontend")],
  [/^process-full/, () => serversLink("", "frontend", "sessions")],
  [/^backend-queue/, (name) => serversLink(`${name}/`, "server", "sessions")],
  [/^backend-/, (name) => serversLink(`${name}/`)],
  [/^server-(errors|slow)/, (name) => serversLink(name.replace(/\/.*/s, "/"))],
  [/^server-/, (name) => serversLink(name)],
  [/^(certificate|renewal)-/, () => "#certificates"],
  [/^(reload-failed|files-|older-files|other-version)/, () => "#changes"],
];

/** @type {Resource<Topology>} */
const topology = new Resource(() => get("lb/v1/topology"));

/** @param {Problem} problem */
function item({ severity, code, object, text, remedy, since, nodes }) {
  const href = LINKS.find(([codes]) => codes.test(code))?.[1](object) ?? "#timeline";
  const facts = [code, nodes.length > 0 && `on ${nodes.join(", ")}`, since && `since ${clock(since * 1000)}`];
  return h("li", { key: `${code} ${object}` },
    badge(severity, h("a", { href }, text)),
    h("small", {}, `${remedy} (${facts.filter(Boolean).join(", ")})`),
  );
}

/** @param {string} title @param {Problem[]} problems */
const folded = (title, problems) =>
  problems.length > 0 && h("li", { key: title.replace(/^\d+/, "") }, h("details", {}, h("summary", {}, title), h("ul", {}, problems.map(item))));

/** Lists every kind of problem, so that many of one kind hide no other. @param {Problem[]} problems */
function items(problems) {
  return [...new Set(problems.map(({ code }) => code))].flatMap((code) => {
    const same = problems.filter((problem) => problem.code === code);
    const rest = same.slice(MAX_SIMILAR);
    return [...same.slice(0, MAX_SIMILAR).map(item), folded(`${rest.length} more with ${code}`, rest)];
  });
}

function verdict() {
  const [state, map, found] = [cluster.read(), topology.read(), report.read()];
  if (state === undefined || !map || !found) return h("section.verdict.idle", {}, h("h2", {}, "Loading…"));
  const isKnown = !report.isStale && !cluster.error && !topology.error;
  const level = isKnown ? found.state : "idle";
  const title = ["No problems found", "1 problem"][found.problems.length] ?? `${found.problems.length} problems`;
  const nodes = state ? `${state.nodes.filter((node) => node.is_up).length} of ${state.nodes.length} nodes and ` : "";
  const checked = found.checked ?? [];
  return h(`section.verdict.${level}`, {},
    h("h2", { "aria-live": "polite" }, badge(level, isKnown ? title : "State unknown")),
    isKnown && note(`${nodes}${number(map.usable)} of ${number(map.servers)} servers are available.`),
    level === "ok" && checked.length > 0 && note(`Checked: ${checked.join(", ")}.`),
    h("ul", {}, items(found.problems), folded(`${found.silenced.length} silenced`, found.silenced)),
  );
}

/** @param {ClusterNode} node @returns {[Level, string]} */
function nodeState({ is_up, maintenance, role, report: own }) {
  if (!is_up) return ["critical", "Down"];
  if (maintenance) return ["idle", "Maintenance"];
  return role !== "witness" && own?.is_healthy === false ? ["warning", "Unhealthy"] : ["ok", "Up"];
}

/** @param {ClusterNode} node */
function maintenanceButton({ name, maintenance }) {
  const path = `lb/v1/cluster/nodes/${encodeURIComponent(name)}/maintenance`;
  const start = () =>
    confirm(`Drain ${name}, and keep the VIPs off it?`) && act(`Start maintenance of ${name}`, "PUT", path);
  const end = () => act(`End maintenance of ${name}`, "DELETE", path);
  return button(maintenance ? "End maintenance" : "Start maintenance", `of ${name}`, maintenance ? end : start);
}

/** @param {boolean} hasActions */
export function nodeCards(hasActions) {
  const state = cluster.read();
  if (!state) return state === null && note(`${user.read()?.node ?? "This node"} runs without a cluster.`);
  const cards = state.nodes.map((node) => {
    const { name, address, role, report: own } = node;
    const held = state.vips.filter(({ holder }) => holder === name).map((vip) => vip.address);
    const more = held.length > MAX_VIPS ? ` and ${held.length - MAX_VIPS} more` : "";
    return h(held.length > 0 ? "section.panel.node.holder" : "section.panel.node", { key: name },
      h("div.spread", {}, h("h2", {}, name), badge(...nodeState(node))),
      held.length > 0 ? h("p.vip", {}, `Holds ${held.slice(0, MAX_VIPS).join(", ")}${more}`) : note("Holds no VIP"),
      h("small", {}, address, own && ` · ${role} · lb ${own.version} · config ${own.config_version}`),
      hasActions && hasRole("operator") && role !== "witness" && h("p", {}, maintenanceButton(node)),
    );
  });
  return h("div.cards", { key: "nodes" }, cards);
}

export function overview() {
  const link = h("p", {}, h("a", { href: "#timeline" }, "All events"));
  return [verdict(), nodeCards(false), ...charts(), panel("Latest events", eventList(() => true, 5), link)];
}
