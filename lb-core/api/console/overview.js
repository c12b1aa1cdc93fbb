// The first view: the problems, the nodes, and the traffic.

import { Resource, act, answered, cluster, get, hasRole, report, user } from "./api.js";
import { charts } from "./chart.js";
import { lagOf } from "./clocks.js";
import { h } from "./dom.js";
import { overallState, problemLines } from "./problems.js";
import { isServing } from "./source.js";
import { eventList } from "./timeline.js";
import { badge, button, duration, note, number, panel } from "./widgets.js";

const MAX_VIPS = 6;
/** Problems of one code beyond this number are folded. */
const MAX_SIMILAR = 3;

/** @type {Resource<PerNode<Topology>>} */
const topology = new Resource(() => get("lb/v1/topology?node=all"));

/** @param {Problem} problem */
const item = (problem) => h("li", { key: `${problem.code} ${problem.object}` }, problemLines(problem), h("small.remedy", {}, problem.remedy));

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

/** Counts the nodes that answer, and the servers of the one that serves clients. @param {Cluster | null} state @param {PerNode<Topology>} maps */
function availability(state, maps) {
  const [{ node, body }] = answered(maps);
  const nodes = state && `${state.nodes.filter(({ is_up }) => is_up).length} of ${state.nodes.length} nodes`;
  if (!isServing(node)) return `${nodes} can be reached from ${user.value?.node}, and none of them serves clients.`;
  return `${nodes ? `${nodes} and ` : ""}${number(body.usable)} of ${number(body.servers)} servers are available.`;
}

function verdict() {
  const [state, maps, found] = [cluster.read(), topology.read(), report.read()];
  if (state === undefined || !maps || !found) return h("section.verdict.idle", {}, h("h2", {}, "Loading…"));
  const [level, title] = overallState();
  const isKnown = !cluster.isStale && !topology.isStale;
  const checked = found.checked ?? [];
  return h(`section.verdict.${level}`, {},
    h("h2", { "aria-live": "polite" }, badge(level, title)),
    isKnown && note(availability(state, maps)),
    level === "ok" && checked.length > 0 && note(`Checked: ${checked.join(", ")}.`),
    h("ul", {}, items(found.problems), folded(`${found.silenced.length} silenced`, found.silenced)),
  );
}

/** @param {ClusterNode} node @returns {[Level, string]} */
function nodeState({ is_up, maintenance, role, report: own }) {
  if (!is_up) return ["critical", "No answer"];
  if (maintenance) return ["idle", "Maintenance"];
  return role !== "witness" && own?.is_healthy === false ? ["warning", "Unhealthy"] : ["ok", "Up"];
}

/** @param {ClusterNode} node */
function maintenanceButton({ name, maintenance }) {
  const path = `lb/v1/cluster/nodes/${encodeURIComponent(name)}/maintenance`;
  const start = () =>
    confirm(`Drain ${name}, and keep the VIPs off it?`) && act(`Start maintenance of ${name}`, ["PUT", path]);
  const end = () => act(`End maintenance of ${name}`, ["DELETE", path]);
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
    const lag = lagOf(name);
    return h(held.length > 0 ? "section.panel.node.holder" : "section.panel.node", { key: name },
      h("div.spread", {}, h("h2", {}, name), badge(...nodeState(node))),
      held.length > 0 ? h("p.vip", {}, `Holds ${held.slice(0, MAX_VIPS).join(", ")}${more}`) : node.is_up && note("Holds no VIP"),
      h("small", {}, address, own && ` · ${role} · lb ${own.version} · config ${own.config_version}`),
      lag !== 0 && h("small", {}, `Its clock is ${duration(Math.abs(lag) * 1000)} ${lag > 0 ? "behind" : "ahead of"} this browser's.`),
      hasActions && hasRole("operator") && role !== "witness" && h("p", {}, maintenanceButton(node)),
    );
  });
  return h("div.cards", { key: "nodes" }, cards);
}

export function overview() {
  const link = h("p", {}, h("a", { href: "#timeline" }, "All events"));
  return [verdict(), nodeCards(false), ...charts(), panel("Latest events", eventList(() => true, 5), link)];
}
