// The explanation of a URL, and the live tap.

import { describe, hasRole, send, sourceNode } from "./api.js";
import { localTime } from "./clocks.js";
import { h, redraw } from "./dom.js";
import { badge, diff, form, note, panel, time } from "./widgets.js";

const MAX_STEPS = 300;
const TAP_LIMITS = { count: "50", seconds: "120" };

/** @type {import("./dom.js").Child} */
let explanation;
/** @type {AbortController | undefined} */
let runningTap;
let tapStatus = "Queries, cookies and custom headers are masked.";
/** @type {import("./dom.js").View[]} */
let tapped = [];
/** The text of each field, which stays while another view is open. @type {Record<string, string>} */
const typed = {};

/** @param {Trace} trace */
function result({ status, backend, server, service }) {
  const origin = service ? `the service ${service}` : server ? `${backend}/${server}` : "lb";
  if (!status) return server || service ? badge("ok", `Connected to ${origin}`) : badge("critical", "Rejected");
  return badge(status >= 500 ? "critical" : status >= 400 ? "warning" : "ok", `${status} from ${origin}`);
}

/** @param {Step} own */
function step({ place, rule, matched, acls, changes }) {
  const tests = acls.map(({ name, expression, values, matched: holds }) => {
    const seen = values.length > 0 ? `= "${values.join('", "')}"` : "has no value";
    return h("small", {}, `${name && `${name}: `}${expression} ${seen} → ${holds}`);
  });
  return h("li", {},
    badge(matched ? "ok" : "idle", matched ? "Match" : "Skip"),
    h("div", {}, h("code", {}, rule), tests, changes.length > 0 && diff(changes)),
    h("small", { title: place }, place.split("/").at(-1)),
  );
}

/** @param {Trace} trace */
function details(trace) {
  const { reason, termination, client, frontend, certificate, steps } = trace;
  const shown = steps.filter(({ matched }) => matched || steps.length <= MAX_STEPS).slice(-MAX_STEPS);
  const omitted = trace.omitted_steps + steps.length - shown.length;
  const sections = Object.entries({
    Request: trace.request,
    "The server receives": trace.forwarded,
    "The client receives": trace.response_headers,
    Assumed: trace.assumptions?.map(({ name, text }) => `${name ?? ""} ${text}`),
    "Supplied, but read by no rule": trace.unused,
  });
  return [
    h("p", {}, reason, termination && ` (${termination})`),
    frontend && note(`From ${client ?? "a Unix socket"} to ${frontend}${certificate ? `, with ${certificate}` : ""}`),
    h("ol.events", {}, shown.map(step)),
    omitted > 0 && note(`${omitted} more rules are not shown.`),
    h("div.cards", {}, sections.map(([title, lines = []]) =>
      lines.length > 0 && h("div", {}, h("small", {}, title), h("pre", {}, lines.join("\n"))),
    )),
  ];
}

/** @param {(name: string) => string} field */
async function explain(field) {
  const lines = (/** @type {string} */ name) => field(name).split(/\s*\n\s*/).filter(Boolean);
  const request = {
    url: field("url"),
    method: field("method") || undefined,
    source: field("source") || undefined,
    headers: lines("headers"),
    assume: Object.fromEntries(lines("assume").map((line) => line.split(/=(.*)/))),
  };
  explanation = note("Running the rules…");
  redraw();
  try {
    const malformed = lines("assume").find((line) => !line.includes("="));
    if (malformed) throw new Error(`Write the live value '${malformed}' as NAME=VALUE.`);
    const node = sourceNode();
    const trace = await (await send("POST", `lb/v1/explain?${new URLSearchParams({ node })}`, request)).json();
    explanation = h("div.trace", {}, h("h3", {}, result(trace)), details(trace), note(`With the live state of ${node}.`));
  } catch (error) {
    explanation = h("p", {}, badge("critical", describe(error)));
  }
  redraw();
}

/** @param {TapMessage} message */
function receive({ node, at, note: text, trace }) {
  if (trace) {
    const origin = h("span.muted", {}, " ", at && time(localTime(node, Date.parse(at))), ` on ${node}`);
    const title = h("summary", {}, result(trace), " ", h("code", {}, trace.request[0]), origin);
    tapped.unshift(h("details.trace", { key: tapped.length }, title, details(trace)));
  } else if (text === "listening") {
    tapStatus = `Listening for ${TAP_LIMITS.count} requests or ${TAP_LIMITS.seconds} seconds…`;
  } else {
    tapped.unshift(h("p", {}, badge("warning", `${node}: ${text}`)));
  }
  redraw();
}

/** @param {(name: string) => string} field */
async function toggleTap(field) {
  if (runningTap) return runningTap.abort();
  runningTap = new AbortController();
  tapped = [];
  let rest = "";
  const write = (/** @type {string} */ chunk) => {
    const lines = (rest + chunk).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) if (line.startsWith("data: ")) receive(JSON.parse(line.slice("data: ".length)));
  };
  try {
    const query = new URLSearchParams({ ...TAP_LIMITS, if: field("condition") });
    const { body } = await send("GET", `lb/v1/tap?${query}`, undefined, runningTap.signal);
    await body?.pipeThrough(new TextDecoderStream()).pipeTo(new WritableStream({ write }));
    tapStatus = "The tap has ended.";
  } catch (error) {
    tapStatus = runningTap.signal.aborted ? "Stopped." : `The tap has failed: ${describe(error)}`;
  }
  runningTap = undefined;
  redraw();
}

/** @param {string} selector @param {string} title @param {string} name @param {string} placeholder */
function input(selector, title, name, placeholder) {
  const attributes = { name, placeholder, required: name === "url", spellcheck: "false", autocapitalize: "none" };
  const oninput = (/** @type {Event} */ { target }) => (typed[name] = /** @type {HTMLInputElement} */ (target).value);
  const [tag, width] = selector.split(".");
  return h(`label.${width}`, {}, h("small", {}, title), h(tag, { ...attributes, value: typed[name] ?? "", oninput }));
}

export function requests() {
  if (!hasRole("admin")) return [panel("Requests", note("Traces show rules and traffic, so they need the role admin."))];
  return [
    panel("Explain a URL",
      form("form.fields", explain,
        input("input.wide", "URL", "url", "https://example.com/path"),
        input("input.narrow", "Method", "method", "GET"),
        input("input.narrow", "Source address", "source", "192.0.2.1"),
        input("textarea.half", "Headers, one per line", "headers", "Cookie: beta=1"),
        input("textarea.half", "Live values, one per line", "assume", "sc_http_req_rate=500"),
        h("button.primary", {}, "Explain"),
      ),
      explanation,
    ),
    panel("Live tap",
      form("form.fields", toggleTap,
        input("input.wide", "Condition (optional)", "condition", "{ path_beg /api } { status ge 400 }"),
        h("button.primary", {}, runningTap ? "Stop" : "Start"),
      ),
      h("p.muted", { role: "status" }, tapStatus),
      tapped,
    ),
  ];
}
