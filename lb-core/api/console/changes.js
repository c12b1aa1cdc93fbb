// The history of the configuration, with differences and rollback.

import { act, describe, hasRole, send, user, versions } from "./api.js";
import { localTime } from "./clocks.js";
import { h, redraw } from "./dom.js";
import { badge, button, diff, note, panel, table, time } from "./widgets.js";

const MAX_LINES = 2000;
/** @type {Record<Version["state"], [Level, string]>} */
const STATES = {
  current: ["ok", "Current"],
  "on-trial": ["warning", "On trial"],
  replaced: ["idle", "Replaced"],
  "rolled-back": ["critical", "Rolled back"],
};

/** @type {import("./dom.js").Child} */
let comparison;

/** Names the files in which a rollback to `version` differs from the comparison. @param {number} version */
function keptStores(version) {
  const later = (versions.value ?? []).filter((other) => other.version > version && other.state !== "rolled-back");
  const files = new Set(later.flatMap(({ change }) => (change?.kind === "store" ? change.files : [])));
  return files.size > 0 && note(`A rollback keeps what was stored in ${[...files].join(", ")} since version ${version}.`);
}

/** Shows the differences of a version from the one before it, or from `from`. @param {number} version @param {number} [from] */
async function compare(version, from) {
  try {
    /** @type {{base: number, text: string}} */
    const { base, text } = await (await send("GET", `lb/v1/versions/${version}/diff${from === undefined ? "" : `?base=${from}`}`)).json();
    const lines = (text || "No differences.").trimEnd().split("\n");
    const rest = lines.length > MAX_LINES && note(`${lines.length - MAX_LINES} more lines are not shown.`);
    comparison = panel(`From version ${base} to ${version}`, from !== undefined && keptStores(version), diff(lines.slice(0, MAX_LINES)), rest);
  } catch (error) {
    comparison = panel(`Version ${version}`, note(describe(error)));
  }
  redraw();
  requestAnimationFrame(() => document.querySelector("main > :last-child")?.scrollIntoView({ block: "nearest" }));
}

/** @param {number} version */
const rollBack = (version) =>
  confirm(`Load version ${version} on all nodes?`) &&
  act(`Roll back to version ${version}`, ["POST", `lb/v1/versions/${version}/rollback`]);

/** @param {ChangeSummary} change */
const changedFiles = ({ files, unlisted_files }) =>
  (unlisted_files ? [...files, `${unlisted_files} more`] : files).join(", ") || "No file has changed";

export function changes() {
  const all = versions.read();
  if (!all?.length) return [panel("Versions", note(all ? "No configuration has been pushed yet." : "Loading…"))];
  const isOnTrial = all.some(({ state }) => state === "on-trial");
  const current = all.find(({ state }) => state === "current")?.version;
  // A rollback undoes pushes, so it cannot return to a version that only stores have followed.
  const lastPush = all.find(({ state, change }) => state !== "rolled-back" && change?.kind !== "store")?.version ?? 0;
  const isTarget = (/** @type {number} */ version, /** @type {Version["state"]} */ state) =>
    isOnTrial ? state === "current" : state === "replaced" && version < lastPush;
  const rows = all.map(({ version, at, by, node, state, reason, restores, change }, index) => ({
    key: version,
    cells: [
      [h("b", {}, `Version ${version}`), restores !== undefined && h("small", {}, `Rollback to ${restores}`)],
      change && [change.message, h("small", {}, changedFiles(change))],
      [badge(...STATES[state]), h("small", {}, reason)],
      at ? [time(localTime(node || (user.value?.node ?? ""), Date.parse(at))), h("small", {}, [by, node].filter(Boolean).join(" on "))] : "The local file",
      h("div.row", {},
        index < all.length - 1 && button("Differences", `of version ${version}`, () => compare(version)),
        state === "replaced" && button("Compare with current", `version ${version}`, () => compare(version, current)),
        isTarget(version, state) && button("Roll back to this", `version ${version}`, () => rollBack(version)),
      ),
    ],
  }));
  return [panel("Versions", table(["Version", "Change", "Outcome", "Made", hasRole("admin") && "Actions"], rows)), comparison];
}
