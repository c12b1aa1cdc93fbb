// Small parts that several views share.

import { h } from "./dom.js";

/** @typedef {import("./dom.js").Child} Child */

const SYMBOLS = { ok: "✓", warning: "!", critical: "✕", idle: "–" };
/** @type {Record<Server["state"], [Level, string]>} */
export const SERVER_STATES = {
  up: ["ok", "Up"],
  down: ["critical", "Down"],
  drain: ["warning", "Draining"],
  maint: ["idle", "Maintenance"],
};
/** The units of time, largest first, with their length in milliseconds. @type {[string, number][]} */
const TIME_UNITS = [["d", 86_400_000], ["h", 3_600_000], ["min", 60_000], ["s", 1000]];
const FORMATS = [0, 1, 2].map((maximumFractionDigits) => new Intl.NumberFormat("en", { maximumFractionDigits }));
const CLOCK = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });

/** @param {number[]} values */
export const sum = (values) => values.reduce((total, value) => total + value, 0);

/** Formats a figure, with decimals only below 10, or a dash for NaN. @param {number} value */
export function number(value) {
  if (!Number.isFinite(value)) return "–";
  if (value >= 10) return FORMATS[0].format(value);
  return FORMATS[value >= 1 ? 1 : 2].format(value);
}

/** Formats a duration in its natural unit, or a dash for NaN. @param {number} milliseconds */
export function duration(milliseconds) {
  if (!Number.isFinite(milliseconds)) return "–";
  const [unit, length] = TIME_UNITS.find(([, own]) => Math.round(milliseconds) >= own) ?? ["ms", 1];
  return `${number(milliseconds / length)} ${unit}`;
}

/** Returns the address of a selection in the view "Servers". @param {string} search */
export const serversLink = (search, kind = "server", sort = "errors") =>
  `#servers?${encodeURIComponent(`${kind} ${sort} ${search}`)}`;

/** Formats a time, with the date unless that is today. @param {number} at */
function clock(at) {
  const date = new Date(at);
  const day = date.toDateString() === new Date().toDateString() ? "" : `${date.toLocaleDateString()} `;
  return day + CLOCK.format(date);
}

/** Shows a time, which never wraps. @param {number} at */
export const time = (at) => h("time", { datetime: new Date(at).toISOString() }, clock(at));

/** Shows a state as a symbol and words, so that it does not depend on colour. @param {Level} level @param {Child | Child[]} text */
export const badge = (level, text) =>
  h(`span.badge.${level}`, {}, h("i", { role: "img", "aria-label": level }, SYMBOLS[level]), h("span", {}, text));

/** @param {string} title @param {(Child | Child[])[]} content */
export const panel = (title, ...content) => h("section.panel", { key: title }, h("h2", {}, title), ...content);

/** @param {Child} text */
export const note = (text) => h("p.muted", {}, text);

/** @param {string} text @param {string} subject What the button acts on. @param {() => unknown} onclick */
export const button = (text, subject, onclick) =>
  h("button", { type: "button", "aria-label": `${text} ${subject}`.trim(), onclick }, text);

/** @param {string} label @param {string} value @param {(text: string) => void} change */
export function searchBox(label, value, change) {
  const oninput = (/** @type {Event} */ { target }) => change(/** @type {HTMLInputElement} */ (target).value);
  return h("input", { type: "search", "aria-label": label, placeholder: label, value, oninput });
}

/**
 * @param {string} selector
 * @param {(field: (name: string) => string) => unknown} submit
 * @param {Child[]} content
 */
export function form(selector, submit, ...content) {
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    const data = new FormData(/** @type {HTMLFormElement} */ (event.target));
    submit((name) => String(data.get(name) ?? "").trim());
  };
  return h(selector, { onsubmit }, content);
}

/**
 * Builds a table whose rows become cards on a phone.
 * @param {(string | false)[]} columns False omits a column.
 * @param {{key: string | number, cells: (Child | Child[])[], isCritical?: boolean}[]} rows
 */
export function table(columns, rows) {
  const head = h("tr", {}, columns.map((title) => title && h("th", { scope: "col" }, title)));
  const body = rows.map(({ key, cells, isCritical }) =>
    h(isCritical ? "tr.critical" : "tr", { key }, columns.map((title, at) => title && h("td", { "data-title": title }, h("div", {}, cells[at])))),
  );
  return h("table", {}, h("thead", {}, head), h("tbody", {}, body));
}

/** Names the nodes whose data is missing from a view. @param {string[]} nodes */
export const missing = (nodes) =>
  nodes.length > 0 && h("p", { key: "missing" }, badge("warning", `No current data from ${nodes.join(", ")}.`));

/** @param {PerNode<unknown>} all */
export const silent = (all) => all.filter(({ status }) => status !== 200).map(({ node }) => node);

/** @param {string[]} lines */
export function diff(lines) {
  const tags = new Map([["+", "ins"], ["-", "del"]]);
  return h("pre", {}, lines.map((line) => h(tags.get(line[0]) ?? "span", {}, `${line}\n`)));
}
