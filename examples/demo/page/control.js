// The demo's control page: polls the demo's state and sends the buttons' commands.
/// <reference lib="es2022" />

/**
 * @typedef {object} Client
 * @property {string} name
 * @property {number} requests
 * @property {number} failures
 * @property {?string} error Cause of the latest request's failure.
 * @property {boolean} is_waiting Whether the current request is still without a response after half a second.
 * @property {number} longest_gap Longest time between two successes, in seconds.
 * @property {[number, number][]} history Successes and failures per second, oldest first.
 * @property {?{lost: number, doubled: number}} damage The confirmed notes that a writer did not find exactly once.
 */
/** @typedef {{name: string, state: "running" | "stopping" | "stopped" | "restarting"}} Process */
/**
 * @typedef {object} State
 * @property {string} site
 * @property {?string} console
 * @property {?string} holder
 * @property {number} restart_after
 * @property {Process[]} processes
 * @property {Client[]} clients
 * @property {?{is_running: boolean, outcome: string}} push
 * @property {[number, string][]} events Unix time and text, newest first.
 */

const POLL_INTERVAL_MS = 300;
const REQUEST_TIMEOUT_MS = 8000;
const UNREACHABLE = "The demo is not responding, so this page is out of date. Start it with ./examples/run.";

/** Reason why the latest command failed. */
let refusal = "";
/** The events on the page, as JSON. */
let shownEvents = "";

/**
 * @param {string} selector
 * @param {ParentNode} parent
 */
function find(selector, parent = document) {
  return /** @type {HTMLElement} */ (parent.querySelector(selector));
}

/**
 * Leaves equal text alone, which preserves a selection and keeps screen readers from repeating it.
 * @param {HTMLElement} element
 * @param {string} text
 */
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/**
 * Returns the element `id`, which is created on first use. Updates in place preserve the keyboard focus.
 * @param {string} id
 * @param {string} template
 * @param {string} parent
 */
function instance(id, template, parent) {
  const existing = document.getElementById(id);
  if (existing) return existing;
  const { content } = /** @type {HTMLTemplateElement} */ (find(template));
  const element = find("*", document.importNode(content, true));
  element.id = id;
  find(parent).append(element);
  return element;
}

/** @param {Client} client */
function showClient({ name, requests, failures, error, is_waiting, longest_gap, history, damage }) {
  const card = instance(name, "#client", "#clients");
  setText(find("h3", card), name);
  setText(find(".state", card), is_waiting ? "waiting" : (error ?? "served"));
  find(".state", card).classList.toggle("bad", is_waiting || error !== null);
  setText(find(".requests", card), requests.toLocaleString());
  setText(find(".failures", card), failures.toLocaleString());
  setText(find(".gap", card), `${longest_gap.toFixed(1)} s`);
  setText(find(".damage", card), damage ? `${damage.lost} lost, ${damage.doubled} doubled` : "");
  find(".damage", card).classList.toggle("bad", damage !== null && damage.lost + damage.doubled > 0);
  const peak = Math.max(1, ...history.flat());
  /** @param {number[]} counts */
  const bars = (counts) => counts.map((count, x) => `M${x} 0v${count / peak}h.8V0z`).join("");
  find(".served", card).setAttribute("d", bars(history.map(([served]) => -served)));
  find(".failed", card).setAttribute("d", bars(history.map(([, failed]) => failed)));
}

/**
 * @param {Process} process
 * @param {?string} holder
 */
function showProcess({ name, state }, holder) {
  const row = instance(`process-${name}`, "#process", `#${name.replace(/\d+$/, "")}`);
  const isAlive = state === "running" || state === "stopping";
  setText(find("b", row), name);
  setText(find(".state", row), state);
  find(".state", row).classList.toggle("bad", state !== "running");
  find(".vip", row).hidden = !isAlive || name !== holder;
  /** @type {(selector: string, label: string, command: string, isEnabled: boolean) => void} */
  const setButton = (selector, label, command, isEnabled) => {
    const button = find(selector, row);
    setText(button, label);
    button.ariaLabel = `${label} ${name}`;
    button.ariaDisabled = String(!isEnabled);
    button.dataset.command = `${command}/${name}`;
  };
  setButton(".crash", "Crash", "kill", isAlive);
  if (isAlive) setButton(".toggle", "Stop", "halt", state === "running");
  else setButton(".toggle", "Start", "start", true);
}

/** @param {State["events"]} events */
function showEvents(events) {
  if (JSON.stringify(events) === shownEvents) return;
  shownEvents = JSON.stringify(events);
  const items = events.map(([seconds, text]) => {
    const time = document.createElement("time");
    time.textContent = new Date(seconds * 1000).toLocaleTimeString([], { hourCycle: "h23" });
    const item = document.createElement("li");
    item.append(time, text);
    return item;
  });
  find("#events").replaceChildren(...items);
}

/** @param {State} state */
function show(state) {
  // A restarted demo may have other processes.
  if (find("main").classList.contains("stale")) location.reload();
  find("main").hidden = false;
  find("#site").setAttribute("href", state.site);
  find("#console").setAttribute("href", state.console ?? "");
  find("#console").hidden = !state.console;
  setText(find("#delay"), String(state.restart_after));
  find("#no-traffic").hidden = state.clients.length > 0;
  for (const client of state.clients) showClient(client);
  for (const process of state.processes) showProcess(process, state.holder);
  find("#push").hidden = !state.push;
  if (state.push) {
    find("#push button").ariaDisabled = String(state.push.is_running);
    setText(find("#outcome"), state.push.is_running ? "The push is in progress…" : state.push.outcome);
  }
  showEvents(state.events);
}

/**
 * Sends a request, and shows the state in its response.
 * @param {string} method
 * @param {string} path
 */
async function request(method, path) {
  try {
    const response = await fetch(path, { method, signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) });
    if (response.status === 409) refusal = await response.text();
    else show(await response.json());
    setText(find("#problem"), refusal);
  } catch {
    find("main").classList.add("stale");
    setText(find("#problem"), UNREACHABLE);
  }
}

async function poll() {
  await request("GET", "state");
  setTimeout(poll, POLL_INTERVAL_MS);
}

document.addEventListener("click", ({ target }) => {
  refusal = "";
  if (target instanceof HTMLButtonElement && target.ariaDisabled !== "true") {
    void request("POST", `do/${target.dataset.command}`);
  }
});
void poll();
