// The events of all nodes, and the pushes.

import { Resource, get, user, versions } from "./api.js";
import { traffic } from "./chart.js";
import { localTime, passedByAll } from "./clocks.js";
import { h, redraw } from "./dom.js";
import { badge, missing, note, panel, searchBox, time } from "./widgets.js";

/** @typedef {TimelineEvent & {nodes: string[]}} Row */

const MAX_KEPT = 3000;
const PAGE_SIZE = 100;
/** Microseconds within which equal events of several nodes count as one. */
const SAME_EVENT = 3e6;
/** Microseconds after a push within which loading it is no event of its own. */
const SAME_PUSH = 30e6;
const RELOADED = "Reloaded the configuration.";
const KINDS = { "": "All", problem: "Problems", cluster: "Cluster", server: "Servers", reload: "Configuration", audit: "Users" };

/** The events so far, newest first. They stay when their node fails. An ID is a time on that node's clock. @type {TimelineEvent[]} */
let kept = [];
/** A time in seconds before which all nodes have reported their events. */
let complete = 0;
let [kind, search, count] = ["", "", PAGE_SIZE];

/** @param {TimelineEvent} event @returns {TimelineEvent} */
const withLocalTime = (event) => ({ ...event, id: localTime(event.node, event.id / 1000) * 1000 });

const silentNodes = new Resource(async () => {
  const passed = traffic.value ? passedByAll(traffic.value.nodes) : 0;
  /** @type {{events: TimelineEvent[], missing: string[]}} */
  const answer = await get(`lb/v1/events?after=${Math.min(complete, passed) * 1e6}`);
  const unique = new Map([...kept, ...answer.events].map((event) => [`${event.node} ${event.id}`, event]));
  kept = [...unique.values()].toSorted((one, other) => withLocalTime(other).id - withLocalTime(one).id).slice(0, MAX_KEPT);
  if (answer.missing.length === 0) complete = passed;
  return answer.missing;
});

/** @param {Version} revision */
function deed({ version, restores, change }) {
  if (restores !== undefined) return `rolled back to version ${restores}, as version ${version}`;
  if (change?.kind === "rollback") return `undid a store of ${change.files.join(", ")}, as version ${version}`;
  if (change?.kind === "store") return `stored ${change.files.join(", ") || "a file"}, as version ${version}`;
  return `pushed version ${version}`;
}

/**
 * Finds the events that only report the progress of a push.
 * @param {Version} revision @param {TimelineEvent[]} events Those around the time of the push, oldest first.
 */
function stepsOf({ version, node }, events) {
  const reloads = events.filter(({ text }) => text === RELOADED);
  // Without a cluster, the reload is the only step.
  if (!node) return reloads.slice(0, 1);

  const loads = events.filter(({ text }) => text.startsWith("loaded ") && text.endsWith(`[push version=${version}]`));
  // A second load on a node is a rollback to this version.
  const firstLoads = loads.filter((load) => load === loads.find((other) => other.node === load.node));
  return firstLoads.flatMap((load) => {
    const reload = reloads.findLast((own) => own.node === load.node && own.id < load.id);
    return reload ? [reload, load] : [load];
  });
}

/**
 * Adds a row for each push, in place of its steps.
 * @param {TimelineEvent[]} events @param {Version[]} revisions Both newest first. The events' IDs are on the browser's clock.
 * @returns {Row[]}
 */
export function withPushes(events, revisions) {
  const rest = new Set(events.toReversed());
  const pushes = revisions.toReversed().flatMap((revision) => {
    const { version, at, by, node, state, reason } = revision;
    if (!at) return [];
    const id = localTime(node || (user.value?.node ?? ""), Date.parse(at)) * 1000;
    // The nodes' clocks are known only roughly.
    const start = node ? id - SAME_EVENT : id;
    const steps = stepsOf(revision, [...rest].filter((event) => event.id >= start && event.id < id + SAME_PUSH));
    steps.forEach((step) => rest.delete(step));

    const record = new RegExp(`^API: .*?: ([A-Z]+ .*) version ${version}: 20\\d$`);
    const request = [...rest].find((event) => event.id >= start && record.test(event.text));
    if (request) rest.delete(request);
    const means = request?.text.replace(record, " ($1)") ?? "";
    const kinds = request ? "reload audit" : "reload";

    const isUndone = state === "rolled-back";
    const text = `${by || "Someone"} ${deed(revision)}${means}${isUndone ? `, which was rolled back: ${reason}` : "."}`;
    const nodes = steps.length > 0 ? [...new Set(steps.map((step) => step.node))] : [node];
    return [{ id: steps[0]?.id ?? id, node, nodes, kind: kinds, severity: isUndone ? "warning" : "notice", text }];
  });
  return [...pushes, ...[...rest].map((event) => ({ ...event, nodes: [event.node] }))];
}

/** Removes what differs between the nodes' reports of one server. @param {TimelineEvent} event */
function wording({ kind: own, node, text }) {
  if (own === "audit") return text.replaceAll("%3A", ":");
  if (own !== "server") return text.replace(/^this node/, () => node);
  return text.replace(/, check duration: \d+ms/, "").replace(/ \d+ sessions (active|requeued).*/, "");
}

/** @param {(row: Row) => boolean} isWanted @param {number} limit */
export function eventList(isWanted, limit) {
  if (!silentNodes.read()) return note("Loading…");
  // The history waits for an unreachable leader. Without its newest versions, their steps are listed instead.
  const all = withPushes(kept.map(withLocalTime), versions.readOptional() ?? []).filter(isWanted);
  /** @type {Row[]} */
  const rows = [];
  for (const event of all.toSorted((one, other) => other.id - one.id)) {
    const text = wording(event);
    const same = rows.find((row) => row.text === text && row.id - event.id < SAME_EVENT && !row.nodes.includes(event.node));
    if (same) same.nodes.push(event.node);
    else if (rows.length < limit) rows.push({ ...event, text });
    else if (rows[limit - 1].id - event.id > SAME_EVENT) break;
  }
  const items = rows.map(({ id, severity, text, nodes }) =>
    h("li", { key: id },
      time(id / 1000),
      badge(severity === "notice" ? "idle" : severity === "alert" ? "critical" : "warning", text),
      h("small", {}, nodes.toSorted().join(", ")),
    ),
  );
  return items.length > 0 ? h("ol.events", {}, items) : note("No events.");
}

export function timeline() {
  const choose = (/** @type {[string, string, number]} */ ...choice) => {
    [kind, search, count] = choice;
    redraw();
  };
  const tabs = Object.entries(KINDS).map(([name, title]) =>
    h("button", { "aria-pressed": String(name === kind), onclick: () => choose(name, search, PAGE_SIZE) }, title),
  );
  const list = eventList(
    (event) => event.kind.includes(kind) && `${event.nodes.join(" ")} ${event.text}`.toLowerCase().includes(search.toLowerCase()),
    count,
  );
  const older = h("button", { onclick: () => choose(kind, search, count + PAGE_SIZE) }, "Show older events");
  return [
    h("div.row.tabs", {}, searchBox("Search events", search, (text) => choose(kind, text, PAGE_SIZE)), tabs),
    missing(silentNodes.read() ?? []),
    panel("Events", list, list.children.length === count && h("p", {}, older)),
  ];
}
