// The verdict of `lb status`. Views mark an object by its problems, and never judge it by its figures.

import { report, servingNodes, user } from "./api.js";
import { lagOf } from "./clocks.js";
import { h } from "./dom.js";
import { badge, serversLink, time } from "./widgets.js";

/** The view that shows the object of a problem, by the start of its code. @type {[RegExp, (object: string) => string][]} */
const LINKS = [
  [/^frontend-/, (name) => serversLink(name, "frontend")],
  [/^process-full/, () => serversLink("", "frontend", "sessions")],
  [/^backend-queue/, (name) => serversLink(`${name}/`, "server", "sessions")],
  [/^backend-/, (name) => serversLink(`${name}/`)],
  [/^server-(errors|slow)/, (name) => serversLink(name.replace(/\/.*/s, "/"))],
  [/^server-/, (name) => serversLink(name)],
  [/^(certificate|renewal|chain|crl)-/, () => "#certificates"],
  [/^(reload-failed|files-|older-files|other-version)/, () => "#changes"],
];

/** Returns the problems that are not silenced, the critical ones first. */
export const allProblems = () => report.read()?.problems ?? [];

/** @returns {[Level, string]} */
export function overallState() {
  const found = report.read();
  if (report.isStale) return ["idle", "State unknown"];
  if (!found) return ["idle", "Loading…"];
  return [found.state, ["No problems found", "1 problem"][found.problems.length] ?? `${found.problems.length} problems`];
}

/** Returns whether a node that serves clients has the problem, and not only a standby. @param {Problem} problem */
export function affectsClients({ nodes }) {
  const serving = servingNodes();
  return nodes.length === 0 || serving.length === 0 || nodes.some((node) => serving.includes(node));
}

/**
 * Returns the problems of a frontend, backend or server. A backend also has those of its servers, and a server has
 * the errors and the slowness of its backend if it takes part in them.
 * @param {string} kind @param {Pick<Load, "name"> & Partial<Load>} load
 */
export function problemsOf(kind, { name, errors = 0, latency_ms }) {
  const isOwn = (/** @type {Problem} */ { code, object }) => {
    if (code.startsWith(`${kind}-`)) return object === name;
    if (kind === "backend") return code.startsWith("server-") && object.startsWith(`${name}/`);
    const takesPart = (code === "backend-errors" && errors > 0) || (code === "backend-slow" && latency_ms !== undefined);
    return kind === "server" && takesPart && name.startsWith(`${object}/`);
  };
  return allProblems().filter(isOwn);
}

/** Returns the problem that reports failed requests. @param {Problem[]} problems */
export const failure = (problems) => problems.find(({ code }) => code.endsWith("-errors"));

/** @param {Problem[]} problems */
export const slowness = (problems) => problems.find(({ code }) => code.endsWith("-slow"));

/** Returns the start of a problem on the browser's clock, in milliseconds. @param {Problem} problem */
function startOf({ since, nodes }) {
  // Of several nodes' times, the status reports the lowest, which is that of the clock that is furthest behind.
  const lags = (nodes.length > 0 ? nodes : [user.value?.node ?? ""]).map(lagOf);
  return since && Math.min(Date.now(), (since + Math.max(...lags)) * 1000);
}

/** Shows a problem with its evidence. @param {Problem} problem */
export function problemLines(problem) {
  const { severity, code, object, text, last_error, last_change, nodes } = problem;
  const href = LINKS.find(([codes]) => codes.test(code))?.[1](object) ?? "#timeline";
  const start = startOf(problem);
  return [
    badge(severity, h("a", { href }, text)),
    h("small", {}, code, nodes.length > 0 && `, on ${nodes.join(", ")}`, start ? [", since ", time(start)] : []),
    last_error !== undefined && h("small", {}, `Last error: ${last_error}`),
    last_change !== undefined && h("small", {}, `Last change: ${last_change}`),
  ];
}

/** Lists the first problem of each code, for a row or a box. @param {Problem[]} problems */
export function problemList(problems) {
  const kinds = problems.filter((problem) => problem === problems.find(({ code }) => code === problem.code));
  return kinds.length > 0 && h("ul.problems", {}, kinds.map((problem) => h("li", { key: problem.code }, problemLines(problem))));
}
