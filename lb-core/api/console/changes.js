// The history of the configuration, with differences and rollback.

import { act, describe, hasRole, send, versions } from "./api.js";
import { h, redraw } from "./dom.js";
import { badge, button, clock, diff, note, panel, table } from "./widgets.js";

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

/** @param {number} version */
async function compare(version) {
  try {
    /** @type {{base: number, text: string}} */
    const { base, text } = await (await send("GET", `lb/v1/versions/${version}/diff`)).json();
    const lines = (text || "No differences.").trimEnd().split("\n");
    const rest = lines.length > MAX_LINES && note(`${lines.length - MAX_LINES} more lines are not shown.`);
    comparison = panel(`From version ${base} to ${version}`, diff(lines.slice(0, MAX_LINES)), rest);
  } catch (error) {
    comparison = panel(`Version ${version}`, note(describe(error)));
  }
  redraw();
  requestAnimationFrame(() => document.querySelector("main > :last-child")?.scrollIntoView({ block: "nearest" }));
}

/** @param {number} version */
const rollBack = (version) =>
  confirm(`Load version ${version} on all nodes?`) &&
  act(`Roll back to version ${version}`, "POST", `lb/v1/versions/${version}/rollback`);

/** @param {ChangeSummary} change */
const changedFiles = ({ files, unlisted_files }) =>
  (unlisted_files ? [...files, `${unlisted_files} more`] : files).join(", ") || "No file has changed";

export function changes() {
  const all = versions.read();
  if (!all?.length) return [panel("Versions", note(all ? "Versions appear here after 'lb cluster push'." : "Loading…"))];
  const isOnTrial = all.some(({ state }) => state === "on-trial");
  const rows = all.map(({ version, at, by, node, state, reason, restores, change }, index) => ({
    key: version,
    cells: [
      [h("b", {}, `Version ${version}`), restores !== undefined && h("small", {}, `Rollback to ${restores}`)],
      change && [change.message, h("small", {}, changedFiles(change))],
      [badge(...STATES[state]), h("small", {}, reason)],
      at ? [clock(at), h("small", {}, [by, node].filter(Boolean).join(" on "))] : "The local file",
      h("div.row", {},
        index < all.length - 1 && button("Differences", `of version ${version}`, () => compare(version)),
        state === (isOnTrial ? "current" : "replaced") && button("Roll back to this", `version ${version}`, () => rollBack(version)),
      ),
    ],
  }));
  return [panel("Versions", table(["Version", "Change", "Outcome", "Pushed", hasRole("admin") && "Actions"], rows)), comparison];
}
