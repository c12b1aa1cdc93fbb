// The certificates and CA files of the node that serves clients: first those with problems, then by expiry.

import { RUNTIME, Resource, report, send, sourceNode } from "./api.js";
import { localTime } from "./clocks.js";
import { h, redraw } from "./dom.js";
import { allProblems, problemList } from "./problems.js";
import { withSource } from "./source.js";
import { badge, duration, note, panel, searchBox, table } from "./widgets.js";

/** @typedef {TlsFile & {use: string, expiry?: string, end: number, problems: Problem[]}} Row */

const PAGE_SIZE = 50;
/** The codes of the problems whose object is a TLS file. */
const CODES = /^(certificate|renewal|chain|crl)-/;
/** Milliseconds between polls, for each of a site's files. A list of thousands takes seconds to build. */
const INTERVAL_PER_FILE = 20;
const MIN_INTERVAL = 2000;
let search = "";
let fileCount = 0;

const listing = new Resource(async () => {
  const node = sourceNode();
  /** @type {(path: string) => Promise<TlsFile[]>} */
  const list = async (path) => (await send("GET", `${RUNTIME}/${path}?${new URLSearchParams({ node })}`)).json();
  const [certificates, authorities] = await Promise.all([list("ssl_certs"), list("ssl_ca_files")]);
  const files = [
    ...certificates.map((file) => ({ ...file, use: file.status ?? "" })),
    ...authorities.map((file) => ({ ...file, use: "CA file" })),
  ];
  return { node, files };
}, () => Math.max(MIN_INTERVAL, fileCount * INTERVAL_PER_FILE));

/** Returns the next expiry in a file, unless its own certificate has already expired. @param {TlsFile} file */
const expiryOf = ({ not_after, next_expiry }) => [not_after, next_expiry].filter(Boolean).toSorted()[0];

/**
 * Joins the files with their problems. A problem may name a file that is not listed, such as a CRL.
 * @param {(TlsFile & {use: string})[]} files @param {string} node @returns {Row[]}
 */
function rowsOf(files, node) {
  const problems = allProblems().filter(({ code }) => CODES.test(code));
  const unlisted = new Set(problems.map(({ object }) => object));
  for (const { file } of files) unlisted.delete(file);
  /** @type {typeof files} */
  const all = [...files, ...[...unlisted].map((file) => ({ file, use: "" }))];
  return all.map((file) => {
    const expiry = expiryOf(file);
    const end = expiry ? localTime(node, Date.parse(expiry)) : Number.MAX_VALUE;
    return { ...file, expiry, end, problems: problems.filter(({ object }) => object === file.file) };
  });
}

/** @param {Row} row */
const rank = ({ problems }) => ["warning", "critical"].indexOf(problems[0]?.severity);

/** @param {Row} row */
function fileRow({ file, domains, subject, count, expiry, use, end, problems }) {
  const left = end - Date.now();
  // The status audits only the files in use, and the configuration may silence its findings.
  const isSound = use !== "Unused" && expiry && left > 0 && report.value && !report.value.silenced.some(({ object }) => object === file);
  const cells = [
    count ? [h("b", {}, "Trusted CAs"), h("small", {}, count)] : h("b", {}, domains || subject),
    problemList(problems) || (isSound ? badge("ok", "No problem") : badge("idle", "Not checked")),
    expiry && [h("time", {}, expiry.slice(0, 10)), h("small", {}, left > 0 ? `in ${duration(left)}` : "Expired")],
    file,
    use,
  ];
  return { key: `${use} ${file}`, cells, isCritical: problems[0]?.severity === "critical" };
}

export function certificateList() {
  const filter = searchBox("Search by name or file", search, (text) => {
    search = text;
    redraw();
  });
  const found = sourceNode() && listing.read();
  if (!found) return [panel("Certificates", filter, note("Loading…"))];
  fileCount = found.files.length;
  if (found.node !== sourceNode() && !listing.error && !listing.isLoading) listing.expire();

  const rows = rowsOf(found.files, found.node)
    .filter(({ file, domains, subject }) => [file, domains, subject].join(" ").toLowerCase().includes(search.toLowerCase()))
    .toSorted((one, other) => rank(other) - rank(one) || one.end - other.end);
  const list = table(["Names", "State", "Next expiry", "File", "Use"], rows.slice(0, PAGE_SIZE).map(fileRow));
  const rest = rows.length > PAGE_SIZE && note(`${rows.length - PAGE_SIZE} more expire later.`);
  return withSource(found.node, panel("Certificates", filter, rows.length > 0 ? list : note("No certificate matches."), rest));
}
