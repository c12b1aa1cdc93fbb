// The first view: whether everything is all right, the nodes, and the traffic.

import { Resource, act, certificates, cluster, get, hasRole, user } from "./api.js";
import { charts, traffic } from "./chart.js";
import { h } from "./dom.js";
import { eventList } from "./timeline.js";
import { badge, button, daysLeft, note, panel, sum } from "./widgets.js";

const MAX_PROBLEMS = 8;
const MAX_VIPS = 6;
export const EXPIRY_WARNING_DAYS = 14;
/** Errors count as a problem from this share of the last five samples' requests. */
const ERROR_SHARE = 0.05;
const MIN_ERRORS = 3;

/** @type {Resource<Topology>} */
const topology = new Resource(() => get("lb/v1/topology"));

/** @param {Cluster | null} state @param {Topology} map */
function problems(state, map) {
  // Backends without a server are listed below, with links.
  const found = (state?.problems ?? []).filter(({ text }) => !text.startsWith("No server is up"));
  for (const { name, usable, down, total } of map.backends) {
    const link = `#servers?${encodeURIComponent(`${name}/`)}`;
    if (usable === 0 && total > 0) found.push({ severity: "critical", link, text: `${name} has no usable server.` });
    else if (down > 0) found.push({ severity: "warning", link, text: `${name} has ${down} of ${total} servers down.` });
  }
  const recent = traffic.read()?.samples.slice(-5) ?? [];
  const errors = sum(recent.map((sample) => sample.errors));
  const share = errors / Math.max(errors, sum(recent.map((sample) => sample.requests)));
  if (errors >= MIN_ERRORS && share >= ERROR_SHARE) {
    const text = `${Math.round(share * 100)} % of the last 10 seconds' requests failed.`;
    found.push({ severity: share > 0.5 ? "critical" : "warning", text });
  }
  for (const certificate of certificates.read() ?? []) {
    const days = daysLeft(certificate);
    if (days >= EXPIRY_WARNING_DAYS || certificate.status !== "Used") continue;
    const text = `${certificate.file} ${days < 0 ? "has expired" : `expires within ${days === 0 ? "a day" : `${days + 1} days`}`}.`;
    found.push({ severity: days < 0 ? "critical" : "warning", link: "#certificates", text });
  }
  return found.toSorted((one, other) => Number(other.severity === "critical") - Number(one.severity === "critical"));
}

function verdict() {
  const [state, map] = [cluster.read(), topology.read()];
  if (state === undefined || !map) return h("section.verdict.idle", {}, h("h2", {}, "Loading…"));
  const found = problems(state, map);
  const isKnown = !cluster.error && !topology.error;
  const level = isKnown ? (found[0]?.severity ?? "ok") : "idle";
  // Backends with problems come first, so the omitted ones may have more.
  const isPartial = map.omitted > 0 && map.backends.every(({ usable, down, total }) => down > 0 || (usable === 0 && total > 0));
  const title = ["Everything is all right", "1 problem"][found.length] ?? `${isPartial ? "At least " : ""}${found.length} problems`;
  const nodes = state ? `${state.nodes.filter((node) => node.is_up).length} of ${state.nodes.length} nodes and ` : "";
  const items = found.slice(0, MAX_PROBLEMS).map(({ severity, text, link }) =>
    h("li", {}, badge(severity, link ? h("a", { href: link }, text) : text)),
  );
  return h(`section.verdict.${level}`, {},
    h("h2", { "aria-live": "polite" }, badge(level, isKnown ? title : "State unknown")),
    isKnown && note(`${nodes}${map.usable.toLocaleString("en")} of ${map.servers.toLocaleString("en")} servers are available.`),
    h("ul", {}, items, found.length > MAX_PROBLEMS && h("li", {}, "…and more")),
  );
}

/** @param {ClusterNode} node @returns {[Level, string]} */
function nodeState({ is_up, maintenance, role, report }) {
  if (!is_up) return ["critical", "Down"];
  if (maintenance) return ["idle", "Maintenance"];
  return role !== "witness" && report?.is_healthy === false ? ["warning", "Unhealthy"] : ["ok", "Up"];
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
    const { name, address, role, report } = node;
    const held = state.vips.filter(({ holder }) => holder === name).map((vip) => vip.address);
    const more = held.length > MAX_VIPS ? ` and ${held.length - MAX_VIPS} more` : "";
    return h(held.length > 0 ? "section.panel.node.holder" : "section.panel.node", { key: name },
      h("div.spread", {}, h("h2", {}, name), badge(...nodeState(node))),
      held.length > 0 ? h("p.vip", {}, `Holds ${held.slice(0, MAX_VIPS).join(", ")}${more}`) : note("Holds no VIP"),
      h("small", {}, address, report && ` · ${role} · lb ${report.version} · config ${report.config_version}`),
      hasActions && hasRole("operator") && role !== "witness" && h("p", {}, maintenanceButton(node)),
    );
  });
  return h("div.cards", { key: "nodes" }, cards);
}

export function overview() {
  const link = h("p", {}, h("a", { href: "#timeline" }, "All events"));
  return [verdict(), nodeCards(false), ...charts(), panel("Latest events", eventList(() => true, 5), link)];
}
