// The recent errors, response times and queues: their sums over the nodes, their order and their cells.

import { h } from "./dom.js";
import { affectsClients, failure, slowness } from "./problems.js";
import { SERVER_STATES, badge, duration, number, sum } from "./widgets.js";

/** @typedef {{load: Load, isDown: boolean, problems: Problem[]}} Subject A server, backend or frontend. */

/** The share of failed requests from which a row moves up, even without a problem. */
const NOTABLE_SHARE = 0.05;
/** Rates fade without ever reaching zero, so lower ones count as none. */
const MIN_RATE = 0.005;

/**
 * The orders, by their names in the API. A higher key comes first.
 * @type {Record<string, {title: string, key: (subject: Subject) => number}>}
 */
export const SORTS = {
  errors: { title: "Worst first", key: severity },
  latency: { title: "Slowest first", key: ({ load }) => load.latency_ms ?? 0 },
  rate: { title: "Most requests", key: ({ load }) => load.rate },
  sessions: { title: "Most open", key: ({ load }) => load.sessions },
  queued: { title: "Most queued", key: ({ load }) => load.queued },
};
export const LOAD_COLUMNS = ["Errors", "Response time", "Requests"];

/** @param {Load} load */
const errorShare = ({ errors, rate }) => (errors < MIN_RATE ? 0 : errors / Math.max(rate, errors));

/** Ranks in coarse steps, so that noise does not reorder the rows. @param {Subject} subject */
function severity({ load, isDown, problems }) {
  if (isDown) return 6;
  const failing = failure(problems);
  if (failing) return failing.severity === "critical" ? 5 : 4;
  if (errorShare(load) >= NOTABLE_SHARE) return 3;
  if (problems.length > 0) return 2;
  return (load.latency_ms ?? 0) >= 1000 ? 1 : 0;
}

/** @template {Subject} T @param {T[]} subjects @param {string} sort */
export function sorted(subjects, sort) {
  const { key } = SORTS[sort];
  const { compare } = new Intl.Collator("en", { numeric: true });
  return subjects.toSorted((one, other) => key(other) - key(one) || compare(one.load.name, other.load.name));
}

/** @param {Server} server */
export const fullName = ({ backend, name }) => `${backend}/${name}`;

/** Returns a server's load, without the fading traffic from before it went out of service. @param {Server} server @returns {Load} */
export function loadOf(server) {
  const { load, state, rate, sessions } = server;
  const isOut = (state === "down" || state === "maint") && rate === 0;
  if (isOut) return { name: load.name, rate, sessions, errors: 0, queued: load.queued };
  return load.errors < MIN_RATE ? { ...load, errors: 0 } : load;
}

/** Adds up the nodes' reports of one object. @param {Load[]} copies @returns {Load} */
export function total(copies) {
  const weight = (/** @type {Load} */ { rate, latency_ms }) => (latency_ms === undefined ? 0 : rate);
  const weights = sum(copies.map(weight));
  const time = sum(copies.map((copy) => (copy.latency_ms ?? 0) * weight(copy)));
  return {
    name: copies[0].name,
    limit: copies[0].limit,
    cause: copies.toSorted((one, other) => other.errors - one.errors)[0].cause,
    is_stopped: copies.some(({ is_stopped }) => is_stopped),
    rate: sum(copies.map(({ rate }) => rate)),
    errors: sum(copies.map(({ errors }) => errors)),
    queued: sum(copies.map(({ queued }) => queued)),
    sessions: sum(copies.map(({ sessions }) => sessions)),
    latency_ms: weights > 0 ? time / weights : undefined,
  };
}

/** Adds up the rows of the same name. @param {Load[]} rows */
export function totals(rows) {
  const names = new Set(rows.map(({ name }) => name));
  return [...names].map((name) => total(rows.filter((row) => row.name === name)));
}

/**
 * Returns a server's state as clients experience it. A server that passes its check can still fail requests.
 * @param {Server} server @param {Problem[]} problems @returns {[Level, string]}
 */
export function serverState({ state }, problems) {
  if (state !== "up") return SERVER_STATES[state];
  const own = problems.filter(affectsClients);
  const failing = failure(own);
  if (failing) return [failing.severity, "Failing"];
  const slow = slowness(own);
  return slow ? [slow.severity, "Slow"] : SERVER_STATES.up;
}

/** @param {Load} load @param {Problem | undefined} problem */
function errorCell(load, problem) {
  const share = errorShare(load);
  if (share === 0) return load.rate < MIN_RATE ? "–" : "0 %";
  const text = `${number(share * 100)} %`;
  return [problem ? badge(problem.severity, text) : text, h("small", {}, load.cause)];
}

/** Returns the cells of `LOAD_COLUMNS`. @param {Subject} subject */
export function loadCells({ load, problems }) {
  const { rate, latency_ms, queued, sessions, limit } = load;
  const time = duration(latency_ms ?? NaN);
  const slow = slowness(problems);
  const open = `${number(sessions)} open${limit ? `, maxconn ${number(limit)}` : ""}`;
  return [
    errorCell(load, failure(problems)),
    slow ? badge(slow.severity, time) : time,
    [`${number(rate)}/s`, h("small", {}, open), queued > 0 && badge("warning", `${number(queued)} queued`)],
  ];
}
