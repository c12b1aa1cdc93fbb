// The frame of the console: navigation, theme, and the marks for stale data.

import { active, cluster, outcome, user } from "./api.js";
import { certificateList } from "./certificates.js";
import { changes } from "./changes.js";
import { traffic } from "./chart.js";
import { h, redraw, update } from "./dom.js";
import { map } from "./map.js";
import { overview } from "./overview.js";
import { overallState } from "./problems.js";
import { requests } from "./requests.js";
import { servers } from "./servers.js";
import { timeline } from "./timeline.js";
import { badge, button, time } from "./widgets.js";

/** @type {{name: string, title: string, draw: (query: string) => import("./dom.js").Child[]}[]} */
const VIEWS = [
  { name: "#overview", title: "Overview", draw: overview },
  { name: "#servers", title: "Servers", draw: servers },
  { name: "#map", title: "Traffic map", draw: map },
  { name: "#timeline", title: "Timeline", draw: timeline },
  { name: "#certificates", title: "Certificates", draw: certificateList },
  { name: "#requests", title: "Requests", draw: requests },
  { name: "#changes", title: "Changes", draw: changes },
];
const THEMES = ["auto", "light", "dark"];
const { dataset } = document.documentElement;
let isDrawPending = false;

/** Sets the theme, or restores the last one. @param {string} [theme] */
function setTheme(theme) {
  dataset.theme = theme ?? "auto";
  try {
    dataset.theme = theme ?? localStorage.getItem("theme") ?? "auto";
    localStorage.setItem("theme", dataset.theme);
  } catch {
    // Without storage, the choice lasts until the page is closed.
  }
  redraw();
}

/** @param {string} current */
function header(current) {
  const me = user.read();
  const links = VIEWS.map(({ name, title }) => h("a", { href: name, "aria-current": name === current && "page" }, title));
  const nextTheme = THEMES[(THEMES.indexOf(dataset.theme ?? "") + 1) % THEMES.length];
  return h("header", {},
    h("h1", {}, h("img", { src: "icon.svg", alt: "lb" }), cluster.read()?.cluster ?? "lb"),
    h("nav", {}, links),
    h("a", { id: "state", href: "#overview" }, badge(...overallState())),
    h("small", { id: "user" }, me && `${me.user} (${me.role}) on ${me.node}`),
    button(`Theme: ${dataset.theme}`, "", () => setTheme(nextTheme)),
  );
}

function staleness() {
  const stale = [...active].filter((resource) => resource.isStale);
  const since = Math.min(...stale.map(({ loadedAt }) => loadedAt || Infinity));
  const cause = stale.find(({ error }) => error)?.error ?? "Waiting for lb…";
  const text = Number.isFinite(since) ? ["Stale data from ", time(since), `. ${cause}`] : `Data is missing. ${cause}`;
  return stale.length > 0 && h("p.notice.warning", { id: "stale", key: "stale" }, badge("warning", text));
}

function dismiss() {
  outcome.text = "";
  redraw();
}

function draw() {
  isDrawPending = false;
  active.clear();
  const [name, query = ""] = location.hash.split("?");
  const view = VIEWS.find((known) => known.name === name) ?? VIEWS[0];
  const top = header(view.name);
  const content = view.draw(new URLSearchParams(`q=${query}`).get("q") ?? "");
  const warning = staleness();
  // Every view collects the samples, which a crash of their node would lose, and from which the nodes' clocks are known.
  traffic.read();
  const { level, text } = outcome;
  document.title = `${view.title} · lb`;
  const focused = document.activeElement;
  update(/** @type {Element} */ (document.getElementById("console")), [
    top,
    h(warning ? "main.stale" : "main", { key: view.name }, content),
    h("aside", { role: "status" }, warning, text && h(`p.notice.${level}`, {}, badge(level, text), button("Close", "", dismiss))),
  ]);
  // An element loses the focus when its row moves.
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

// A hidden tab gets no animation frames, and therefore stops polling.
addEventListener("redraw", () => {
  if (!isDrawPending) requestAnimationFrame(draw);
  isDrawPending = true;
});
addEventListener("hashchange", dismiss);
addEventListener("resize", redraw);
setInterval(redraw, 1000);
setTheme();
