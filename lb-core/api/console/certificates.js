// The certificates by expiry.

import { certificates } from "./api.js";
import { h, redraw } from "./dom.js";
import { badge, duration, note, panel, searchBox, table } from "./widgets.js";

const PAGE_SIZE = 50;
const EXPIRY_WARNING_MS = 14 * 86_400_000;
let search = "";

/** Returns the milliseconds until the expiry. @param {Certificate} certificate */
const timeLeft = ({ not_after }) => (not_after ? Date.parse(not_after) - Date.now() : Infinity);

/** @param {Certificate} certificate */
function certificateRow(certificate) {
  const { file, domains, subject, not_after, status } = certificate;
  const time = timeLeft(certificate);
  const left = time < 0 ? badge("critical", "Expired") : badge(time < EXPIRY_WARNING_MS ? "warning" : "ok", duration(time));
  return { key: file, cells: [h("b", {}, domains || subject), not_after && left, not_after?.slice(0, 10), file, status] };
}

export function certificateList() {
  const all = certificates.read();
  const found = (all ?? [])
    .filter(({ file, domains, subject }) => [file, domains, subject].join(" ").toLowerCase().includes(search.toLowerCase()))
    .toSorted((one, other) => timeLeft(one) - timeLeft(other));
  const filter = searchBox("Search by name or file", search, (text) => {
    search = text;
    redraw();
  });
  const list = table(["Names", "Time left", "Expiry", "File", "Use"], found.slice(0, PAGE_SIZE).map(certificateRow));
  const rest = found.length > PAGE_SIZE && note(`${found.length - PAGE_SIZE} more expire later.`);
  return [panel("Certificates by expiry", filter, found.length > 0 ? list : note(all ? "No certificate matches." : "Loading…"), rest)];
}
