// The servers, backends and frontends with their state and load, worst first.

import { RUNTIME, Resource, act, answered, get, hasRole, sourceNode } from "./api.js";
import { h } from "./dom.js";
import { LOAD_COLUMNS, SORTS, fullName, loadCells, loadOf, serverState, sorted, total, totals } from "./load.js";
import { nodeCards } from "./overview.js";
import { affectsClients, allProblems, failure, problemList, problemsOf, slowness } from "./problems.js";
import { withSource } from "./source.js";
import { SERVER_STATES, badge, button, duration, form, missing, note, number, searchBox, serversLink, silent, table } from "./widgets.js";

/** @typedef {import("./load.js").Subject} Subject */
/** @typedef {Server & {node: string}} Copy A server as one node reports it. */

const PAGE_SIZE = 50;
/** The number of rows that the API ranks. */
const MAX_RANKED = 25;
/** Milliseconds for which the order stays after an input, so that a click does not hit another server's button. */
const HOLD_TIME = 5000;
/** The searches that only the status of the whole cluster can answer, with the order that finds their rows. */
const VERDICTS = [
  { title: "failing", word: /(?<=^|\s)(state:)?failing(?=$|\s)/i, sort: "errors", find: failure },
  { title: "slow", word: /(?<=^|\s)(state:)?slow(?=$|\s)/i, sort: "latency", find: slowness },
];
const KINDS = { server: "Servers", backend: "Backends", frontend: "Frontends" };

let view = { kind: "server", sort: "errors", search: "", offset: 0 };
/** The names of the rows in the last drawing. @type {string[]} */
let order = [];
let heldUntil = 0;

const soughtVerdict = () => VERDICTS.find(({ word }) => word.test(view.search));

/** Fetches each node's page of servers. @param {typeof view} choice @param {string} first The servers to list first. */
async function fetchPages({ kind, search, offset }, first) {
  /** @type {PerNode<{total: number, servers: Server[]}>} */
  const all = await get(`lb/v1/servers?node=all&${new URLSearchParams({ search, first, offset: `${offset}` })}`);
  const live = answered(all);
  const pages = live.map(({ node, body }) => body.servers.map((server) => ({ ...server, node })));
  return { kind, loads: [], pages, count: live[0].body.total, source: live[0].node, absent: silent(all) };
}

const listing = new Resource(async () => {
  const verdict = soughtVerdict();
  const choice = verdict ? { ...view, search: view.search.replace(verdict.word, "").trim(), sort: verdict.sort } : view;
  const { kind, sort, search } = choice;
  if (kind === "server") {
    // A single page needs no ranking.
    const unranked = await fetchPages(choice, "");
    if (unranked.count <= PAGE_SIZE) return unranked;
  }

  /** @type {PerNode<{total: number, rows: Load[]}>} */
  const ranked = await get(`lb/v1/load?node=all&${new URLSearchParams({ kind, sort, search })}`);
  const live = answered(ranked);
  const worst = sorted(totals(live.flatMap(({ body }) => body.rows)).map(subjectOf), sort).slice(0, MAX_RANKED);
  if (kind !== "server") {
    return { kind, loads: worst.map(({ load }) => load), pages: [], count: live[0].body.total, source: live[0].node, absent: silent(ranked) };
  }

  // Every node gets the same order, so that their pages can be added up.
  const names = worst.filter((subject) => SORTS[sort].key(subject) > 0).map(({ load }) => load.name);
  if (!verdict) return fetchPages(choice, (sort === "errors" ? ["state:down", ...names] : names).join(" "));
  const reported = allProblems().filter((problem) => problem.code.startsWith("server-") && verdict.find([problem])).map(({ object }) => object);
  return fetchPages(choice, [...new Set([...names, ...reported])].slice(0, PAGE_SIZE).join(" "));
});

/** @param {Load} load @returns {Subject} */
function subjectOf(load) {
  const problems = problemsOf(view.kind, load);
  return { load, problems, isDown: load.is_stopped || problems.filter(affectsClients).some(({ code }) => code === "backend-down") };
}

/** @param {Subject} subject */
const isCritical = ({ isDown, problems }) => isDown || problems.filter(affectsClients).some(({ severity }) => severity === "critical");

/** @param {Partial<typeof view>} choice */
function select(choice) {
  view = { ...view, offset: 0, ...choice };
  heldUntil = 0;
  history.replaceState(null, "", serversLink(view.search, view.kind, view.sort));
  listing.expire();
}

function holdOrder() {
  heldUntil = performance.now() + HOLD_TIME;
}

/** @template {Subject} T @param {T[]} subjects */
function arranged(subjects) {
  const verdict = soughtVerdict();
  const rows = sorted(subjects, view.sort).filter(({ problems }) => !verdict || verdict.find(problems));
  if (performance.now() < heldUntil) {
    const place = (/** @type {T} */ { load }) => (order.includes(load.name) ? order.indexOf(load.name) : order.length);
    rows.sort((one, other) => place(one) - place(other));
  }
  order = rows.map(({ load }) => load.name);
  return rows;
}

/** Returns the reason for which a server gets no new clients, or "". @param {string} path */
async function findObstacle(path) {
  /** @type {{weight: number, admin_state: string, operational_state: string}} */
  const { weight, admin_state, operational_state } = await get(`${path}?${new URLSearchParams({ node: sourceNode() })}`);
  const reasons = [
    admin_state === "maint" && "it is in maintenance",
    admin_state === "drain" && "it is draining",
    admin_state !== "maint" && operational_state !== "up" && `it is ${operational_state}`,
    weight === 0 && "its weight is 0",
  ].filter(Boolean);
  return reasons.length > 0 ? `the server gets no new clients, because ${reasons.join(" and ")}.` : "";
}

/** @param {Server} server @param {string} title @param {{weight?: number, admin_state?: string}} settings */
function change({ backend, name, is_last }, title, settings) {
  const takesOut = settings.weight === 0 || (settings.admin_state ?? "ready") !== "ready";
  if (is_last && takesOut && !confirm(`${name} is the last usable server of ${backend}. Take it out of service?`)) return;
  const path = `${RUNTIME}/backends/${encodeURIComponent(backend)}/servers/${encodeURIComponent(name)}`;
  return act(`${backend}/${name}: ${title}`, ["PUT", path, settings], takesOut ? undefined : () => findObstacle(path));
}

/** Returns the cells for the weight and the state's buttons. @param {Copy[]} copies */
function controlCells(copies) {
  const [server] = copies;
  const key = fullName(server);
  const { weight } = server;
  const label = `Weight of ${key}`;
  const typed = /** @type {HTMLInputElement | null} */ (document.getElementById(`weight-${key}`))?.valueAsNumber;
  const weightForm = form("form.weight",
    (field) => change(server, `weight ${field("weight")}`, { weight: Number(field("weight")) }),
    h("input", { id: `weight-${key}`, name: "weight", type: "number", min: 0, max: 256, required: true, value: weight, "aria-label": label }),
    h("button", { "aria-label": `Set weight of ${key}` }, "Set"),
  );
  const actions = Object.entries({ Ready: "ready", Drain: "drain", Maintenance: "maint" }).map(([title, admin_state]) =>
    button(title, key, () => change(server, title.toLowerCase(), { admin_state })),
  );
  const own = hasRole("operator") ? [weightForm, (typed ?? weight) !== weight && h("small", {}, `In effect: ${weight}`)] : [weight];
  const others = copies.filter((copy) => copy.weight !== weight).map((copy) => h("small", {}, `${copy.node}: ${copy.weight}`));
  return [[...own, ...others], h("div.row.actions", {}, actions)];
}

/** Lists the last checks, with one line for the nodes that agree. @param {Copy[]} copies */
function checkLines(copies) {
  const result = (/** @type {Copy} */ { check = "Not checked", state }) => {
    const dissent = state === copies[0].state ? "" : ` (${SERVER_STATES[state][1]})`;
    return check.replace(/, \d+ ms$/, "") + dissent;
  };
  const detail = (/** @type {Copy} */ { node, check, check_age }) =>
    check_age === undefined ? [] : `${node}: ${check}, ${check_age > 0 ? `${duration(check_age * 1000)} ago` : "just now"}`;

  return [...new Set(copies.map(result))].map((text) => {
    const same = copies.filter((copy) => result(copy) === text);
    const nodes = same.map(({ node }) => node).toSorted().join(", ");
    return h("small", { title: same.flatMap(detail).join("\n") }, copies.length > 1 && `${nodes}: `, text);
  });
}

/** @param {Subject & {copies: Copy[]}} subject */
function serverRow(subject) {
  const { load, copies, problems } = subject;
  const { address, state, weight } = copies[0];
  const mark = badge(...serverState(copies[0], problems));
  const evidence = problems.length > 0 && h("details", {}, h("summary.muted", {}, "Problem"), problemList(problems));
  const cells = [
    [h("b", {}, load.name), h("small", {}, address)],
    [mark, state === "drain" && weight === 0 && h("small", {}, "Its weight is 0"), ...checkLines(copies), evidence],
    ...loadCells(subject),
    ...controlCells(copies),
  ];
  return { key: load.name, cells, isCritical: isCritical(subject) };
}

/** @param {Copy[][]} pages The page of each node, starting with the one that serves clients. */
function serverRows(pages) {
  const subjects = pages[0].map(fullName).map((name) => {
    const copies = pages.flat().filter((copy) => fullName(copy) === name);
    return { ...subjectOf(total(copies.map(loadOf))), copies, isDown: copies[0].state === "down" };
  });
  return arranged(subjects).map(serverRow);
}

/** Returns the row of a backend or frontend. @param {Subject} subject */
function sectionRow(subject) {
  const { load, problems } = subject;
  const href = view.kind === "backend" ? serversLink(`${load.name}/`, "server", view.sort) : "#map";
  const marks = [load.is_stopped && badge("critical", "Disabled"), problemList(problems)];
  return { key: load.name, cells: [h("a", { href }, h("b", {}, load.name)), marks, ...loadCells(subject)], isCritical: isCritical(subject) };
}

/** @param {number} count */
function pager(count) {
  const { offset } = view;
  const turn = (/** @type {string} */ title, /** @type {number} */ to) =>
    // A `disabled` button would lose the keyboard's focus.
    h("button", to < 0 || to >= count ? { "aria-disabled": true } : { onclick: () => select({ offset: to }) }, title);
  const range = `${number(offset + 1)}–${number(Math.min(count, offset + PAGE_SIZE))} of ${number(count)}`;
  return h("div.row", {}, turn("Previous", offset - PAGE_SIZE), turn("Next", offset + PAGE_SIZE), range);
}

function results() {
  const found = sourceNode() ? listing.read() : undefined;
  if (found?.kind !== view.kind) return [note("Loading…")];
  const { kind, loads, pages, count } = found;
  if (view.offset > 0 && view.offset >= count) select({ offset: 0 });
  const rows = kind === "server" ? serverRows(pages) : arranged(loads.map(subjectOf)).map(sectionRow);
  if (rows.length === 0) return [note(`No ${kind} matches.`)];

  const list = kind === "server"
    ? table(["Server", "State", ...LOAD_COLUMNS, "Weight", hasRole("operator") && "Set state"], rows)
    : table(["Name", "Problems", ...LOAD_COLUMNS], rows);
  const verdict = soughtVerdict();
  if (verdict) {
    return [list, rows.length >= MAX_RANKED && count > rows.length && note(`More may be ${verdict.title}. Add a name to the search.`)];
  }
  if (kind === "server") return [list, count > PAGE_SIZE && pager(count)];
  return [list, count > loads.length && note(`These are the first ${loads.length} of ${number(count)}.`)];
}

function toolbar() {
  const tabs = Object.entries(KINDS).map(([kind, title]) =>
    h("button", { "aria-pressed": String(kind === view.kind), onclick: () => select({ kind, search: "" }) }, title),
  );
  const options = Object.entries(SORTS).map(([value, { title }]) => h("option", { value, selected: value === view.sort }, title));
  const onchange = (/** @type {Event} */ { target }) => select({ sort: /** @type {HTMLSelectElement} */ (target).value });
  const hint = view.kind === "server" ? "Name, address or state, such as failing" : "Name, or failing";
  return h("div.row.toolbar", {},
    tabs,
    searchBox(hint, view.search, (search) => select({ search })),
    h("select", { "aria-label": "Order", value: view.sort, onchange }, options),
  );
}

/** @param {string} query The search in the page's address, optionally after a kind and an order. */
export function servers(query) {
  const words = /^(server|backend|frontend) (errors|latency|queued|sessions|rate) (.*)$/s.exec(query);
  const [, kind = "server", sort = "errors", search = query] = words ?? [];
  if (kind !== view.kind || sort !== view.sort || search !== view.search) select({ kind, sort, search });

  const inputs = { onpointermove: holdOrder, onpointerdown: holdOrder, onkeydown: holdOrder };
  return [
    missing(listing.value?.absent ?? []),
    ...withSource(listing.value?.source, h("section.panel", {}, toolbar(), h("div.loads", inputs, results()))),
    nodeCards(true),
  ];
}
