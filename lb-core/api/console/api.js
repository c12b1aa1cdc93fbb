// Calls to the HTTP API, and the polling of the resources that the current view reads.

import { redraw } from "./dom.js";

export const RUNTIME = "v3/services/haproxy/runtime";
// A connection to a dead holder may stay silent, so a poll gives up and opens another.
const POLL_TIMEOUT = 5000;
const ACTION_TIMEOUT = 90_000;
// `fetch` refuses a URL with a password, which the page's own may have.
const BASE = new URL("..", location.origin + location.pathname);
// Makes lb refuse an outdated password without a challenge, for which the browser would hold the request.
const HEADERS = { "x-requested-with": "console" };
const LOGGED_OUT = new Error("Reload the page to log in again.", { cause: 401 });
let isLoggedOut = false;

/** @param {string} method @param {string} path @param {unknown} [body] @param {AbortSignal} [signal] */
export async function send(method, path, body, signal = AbortSignal.timeout(ACTION_TIMEOUT)) {
  // Each request with a wrong password would count as a failed login.
  if (isLoggedOut) throw LOGGED_OUT;
  const response = await fetch(new URL(path, BASE), { method, signal, headers: HEADERS, body: JSON.stringify(body) }).catch(() => {
    throw new Error("lb does not answer.");
  });
  if (response.ok) return response;
  isLoggedOut ||= response.status === 401;
  if (isLoggedOut) throw LOGGED_OUT;
  const { message } = await response.json().catch(() => ({}));
  throw new Error(message ?? `lb answers with ${response.status}.`, { cause: response.status });
}

/** @param {string} path */
export const get = async (path) => (await send("GET", path, undefined, AbortSignal.timeout(POLL_TIMEOUT))).json();

/** @param {unknown} error */
export function describe(error) {
  if (!(error instanceof Error)) return String(error);
  return error.name === "TimeoutError" ? "lb does not answer." : error.message;
}

/** The resources that the last drawing has read. @type {Set<Resource<unknown>>} */
export const active = new Set();

/** @template T */
export class Resource {
  /** @type {T | undefined} */
  value;
  error = "";
  loadedAt = 0;
  dueAt = 0;
  isLoading = false;

  /** @param {() => Promise<T>} load @param {() => number} interval Returns the milliseconds between polls. */
  constructor(load, interval = () => 2000) {
    this.load = load;
    this.interval = interval;
  }

  /** Returns the last value, and reloads it when that is due. */
  read() {
    active.add(this);
    return this.readOptional();
  }

  /** Like `read`, for a view that stays true if the value is outdated. */
  readOptional() {
    if (!this.isLoading && performance.now() >= this.dueAt) void this.#reload();
    return this.value;
  }

  expire() {
    this.dueAt = 0;
    redraw();
  }

  get isStale() {
    return this.error !== "" || (this.loadedAt > 0 && Date.now() - this.loadedAt > this.interval() + POLL_TIMEOUT / 2);
  }

  async #reload() {
    this.isLoading = true;
    this.dueAt = performance.now() + this.interval() - 100;
    try {
      this.value = await this.load();
      this.error = "";
      this.loadedAt = Date.now();
    } catch (error) {
      this.error = describe(error);
      this.dueAt = isLoggedOut ? Infinity : performance.now() + 500;
    }
    this.isLoading = false;
    redraw();
  }
}

/** @type {Resource<User>} */
export const user = new Resource(() => get("lb/v1/whoami"));
/** Null without a cluster. @type {Resource<Cluster | null>} */
export const cluster = new Resource(() =>
  get("lb/v1/cluster").catch((error) => (error.cause === 404 ? null : Promise.reject(error))),
);
/** @type {Resource<Problems>} */
export const report = new Resource(() => get("lb/v1/problems"));
/** @type {Resource<Version[]>} */
export const versions = new Resource(() => get("lb/v1/versions"));

/** @param {Role} role */
export function hasRole(role) {
  const roles = ["viewer", "operator", "admin"];
  return roles.indexOf(user.read()?.role ?? "") >= roles.indexOf(role);
}

/** Returns the nodes that hold an address for clients. */
export function holders() {
  const state = cluster.read();
  const addresses = [...(state?.vips ?? []), state?.scripted];
  return [...new Set(addresses.flatMap((address) => address?.holder ?? []))];
}

/** Returns the holders that answer, starting with the console's own node. */
export function servingNodes() {
  const answering = (cluster.read()?.nodes ?? []).filter(({ is_up }) => is_up).map(({ name }) => name);
  const isRemote = (/** @type {string} */ node) => Number(node !== user.value?.node);
  return holders().filter((node) => answering.includes(node)).toSorted((one, other) => isRemote(one) - isRemote(other));
}

/** Returns the node whose values the views show, or "" while that is unknown. Without a holder, it is the console's own. */
export function sourceNode() {
  const own = user.read()?.node ?? "";
  return cluster.read() === undefined ? "" : (servingNodes()[0] ?? own);
}

/**
 * Returns the nodes that have answered, starting with those that serve clients, and then the console's own.
 * @template T @param {PerNode<T>} all
 */
export function answered(all) {
  const preferred = [...servingNodes(), user.value?.node];
  const rank = (/** @type {{node: string}} */ { node }) => (preferred.includes(node) ? preferred.indexOf(node) : preferred.length);
  return all.filter(({ status }) => status === 200).toSorted((one, other) => rank(one) - rank(other));
}

/** The progress or result of the last action. @type {{level: Level, text: string}} */
export const outcome = { level: "idle", text: "" };

/**
 * Makes a change and shows its result.
 * @param {string} title
 * @param {Parameters<typeof send>} request
 * @param {() => Promise<string>} [findObstacle] Returns what keeps the change from having its effect, or "".
 */
export async function act(title, request, findObstacle) {
  Object.assign(outcome, { level: "idle", text: `${title}…` });
  redraw();
  try {
    const { message } = await (await send(...request)).json().catch(() => ({}));
    const obstacle = await findObstacle?.().catch(() => "its effect could not be read.");
    if (obstacle) Object.assign(outcome, { level: "warning", text: `${title}: saved, but ${obstacle}` });
    else Object.assign(outcome, { level: "ok", text: `${title}: ${message ?? "done."}` });
  } catch (error) {
    const doubt = error instanceof Error && error.cause ? "" : " The change may still have been made.";
    Object.assign(outcome, { level: "critical", text: `${title}: ${describe(error)}${doubt}` });
  }
  active.forEach((resource) => resource.expire());
}
