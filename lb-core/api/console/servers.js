// The servers, backends and frontends with their state and load, worst first.

import { RUNTIME, Resource, act, answered, get, hasRole, report } from "./api.js";
import { h } from "./dom.js";
import { LOAD_COLUMNS, SORTS, fullName, isFailing, loadCells, loadOf, sorted, total, totals } from "./load.js";
import { nodeCards } from "./overview.js";
import { SERVER_STATES, badge, button, duration, form, missing, note, number, searchBox, serversLink, silent, table } from "./widgets.js";

/** @typedef {import("./load.js").Subject} Subject */
/** @typedef {Server & {node: string}} Copy A server as one node reports it. */

const PAGE_SIZE = 50;
/** The number of rows that the API ranks. */
const MAX_RANKED = 25;
/** Milliseconds for which the order stays after an input, so that a click does not hit another server's button. */
const HOLD_TIME = 5000;
const KINDS = { server: "Servers", backend: "Backends", frontend: "Frontends" };

let view = { kind: "server", sort: "errors", search: "", offset: 0 };
/** The names of the rows in the last drawing. @type {string[]} */
let order = [];
let heldUntil = 0;

/** Fetches each node's page of servers. @param {typeof view} choice @param {string} first The servers to list first. */
async function fetchPages({ kind, search, offset }, first) {
  /** @type {PerNode<{total: number, servers: Server[]}>} */
  const all = await get(`lb/v1/servers?node=all&${new URLSearchParams({ search, first, offset: `${offset}` })}`);
  const pages = answered(all).map(({ node, body }) => body.servers.map((server) => ({ ...server, node })));
  return { kind, loads: [], pages, count: answered(all)[0].body.total, absent: silent(all) };
}

const listing = new Resource(async () => {
  const choice = view;
  const { kind, sort, search } = choice;
  if (kind === "server") {
    // A single page needs no ranking.
    const unranked = await fetchPages(choice, "");
    if (unranked.count <= PAGE_SIZE && unranked.pages.flat().every(({ load }) => load)) return unranked;
  }

  /** @type {PerNode<{total: number, rows: Load[]}>} */
  const ranked = await get(`lb/v1/load?node=all&${new URLSearchParams({ kind, sort, search })}`);
  const loads = totals(answered(ranked).flatMap(({ body }) => body.rows));
  const worst = sorted(loads.map(subjectOf), sort).slice(0, MAX_RANKED);
  if (kind !== "server") {
    return { kind, loads: worst.map(({ load }) => load), pages: [], count: answered(ranked)[0].body.total, absent: silent(ranked) };
  }

  // Every node gets the same order, so that their pages can be added up.
  const names = worst.filter((subject) => SORTS[sort].key(subject) > 0).map(({ load }) => load.name);
  const first = (sort === "errors" ? ["state:down", ...names] : names).join(" ");
  const found = await fetchPages(choice, first);
  // Version 0.5 reports a server's load only in the ranking.
  for (const copy of found.pages.flat()) {
    copy.load ??= ranked.find(({ node }) => node === copy.node)?.body.rows?.find(({ name }) => name === fullName(copy));
  }
  return found;
});

/** @param {Load} load @returns {Subject} */
function subjectOf(load) {
  // A backend also has the problems of its servers.
  const isOwn = (/** @type {Problem} */ { code, object }) =>
    view.kind === "backend" && code.startsWith("server-") ? object.startsWith(`${load.name}/`) : code.startsWith(view.kind) && object === load.name;
  const problems = (report.value?.problems ?? []).filter(isOwn);
  return { load, problems, isDown: load.is_stopped || problems.some(({ code }) => code === "backend-down") };
}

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
  const rows = sorted(subjects, view.sort);
  if (performance.now() < heldUntil) {
    const place = (/** @type {T} */ { load }) => (order.includes(load.name) ? order.indexOf(load.name) : order.length);
    rows.sort((one, other) => place(one) - place(other));
  }
  order = rows.map(({ load }) => load.name);
  return rows;
}

/** @param {Server} server @param {string} title @param {{weight?: number, admin_state?: string}} settings */
function change({ backend, name, is_last }, title, settings) {
  const takesOut = settings.weight === 0 || (settings.admin_state ?? "ready") !== "ready";
  if (is_last && takesOut && !confirm(`${name} is the last usable server of ${backend}. Take it out of service?`)) return;
  const path = `${RUNTIME}/backends/${encodeURIComponent(backend)}/servers/${encodeURIComponent(name)}`;
  return act(`${backend}/${name}: ${title}`, "PUT", path, settings);
}

/** Returns the cells for the weight and the state's buttons. @param {Server} server */
function controlCells(server) {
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
  return [
    hasRole("operator") ? [weightForm, (typed ?? weight) !== weight && h("small", {}, `In effect: ${weight}`)] : weight,
    h("div.row.actions", {}, actions),
  ];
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
  const { load, copies, isDown } = subject;
  const { address, state, weight } = copies[0];
  // A dead server stays "up" if it has no health check.
  const mark = state === "up" && isFailing(load) ? badge("critical", "Failing") : badge(...SERVER_STATES[state]);
  const cells = [
    [h("b", {}, load.name), h("small", {}, address)],
    [mark, state === "drain" && weight === 0 && h("small", {}, "Its weight is 0"), ...checkLines(copies)],
    ...loadCells(subject),
    ...controlCells(copies[0]),
  ];
  return { key: load.name, cells, isCritical: isDown || isFailing(load) };
}

/** @param {Copy[][]} pages The page of each node. */
function serverTable(pages) {
  const subjects = pages[0].map(fullName).map((name) => {
    const copies = pages.flat().filter((copy) => fullName(copy) === name);
    return { ...subjectOf(total(copies.map(loadOf))), copies, isDown: copies.some(({ state }) => state === "down") };
  });
  return table(["Server", "State", ...LOAD_COLUMNS, "Weight", hasRole("operator") && "Set state"], arranged(subjects).map(serverRow));
}

/** Returns the row of a backend or frontend. @param {Subject} subject */
function sectionRow(subject) {
  const { load, problems, isDown } = subject;
  const href = view.kind === "backend" ? serversLink(`${load.name}/`, "server", view.sort) : "#map";
  const kinds = problems.filter((problem) => problem === problems.find(({ code }) => code === problem.code));
  const marks = kinds.map(({ severity, code, text }) => h("p", { title: text }, badge(severity, code)));
  const cells = [h("a", { href }, h("b", {}, load.name)), load.is_stopped ? badge("critical", "Disabled") : marks, ...loadCells(subject)];
  return { key: load.name, cells, isCritical: isDown || isFailing(load) };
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
  const found = listing.read();
  if (found?.kind !== view.kind) return [note("Loading…")];
  const { kind, loads, pages, count } = found;
  if (view.offset > 0 && view.offset >= count) select({ offset: 0 });
  if (count === 0) return [note(`No ${kind} matches.`)];
  if (kind === "server") return [serverTable(pages), count > PAGE_SIZE && pager(count)];
  return [
    table(["Name", "Problems", ...LOAD_COLUMNS], arranged(loads.map(subjectOf)).map(sectionRow)),
    count > loads.length && note(`These are the first ${loads.length} of ${number(count)}.`),
  ];
}

function toolbar() {
  const tabs = Object.entries(KINDS).map(([kind, title]) =>
    h("button", { "aria-pressed": String(kind === view.kind), onclick: () => select({ kind, search: "" }) }, title),
  );
  const options = Object.entries(SORTS).map(([value, { title }]) => h("option", { value, selected: value === view.sort }, title));
  const onchange = (/** @type {Event} */ { target }) => select({ sort: /** @type {HTMLSelectElement} */ (target).value });
  const hint = view.kind === "server" ? "Name, address or state:down" : "Search by name";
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
  report.read();

  const inputs = { onpointermove: holdOrder, onpointerdown: holdOrder, onkeydown: holdOrder };
  return [
    missing(listing.value?.absent ?? []),
    h("section.panel", {}, toolbar(), h("div.loads", inputs, results())),
    nodeCards(true),
  ];
}
