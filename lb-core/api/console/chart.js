// The charts of the last 15 minutes, summed over the nodes.

import { Resource, answered, get } from "./api.js";
import { lagOf, nowInSeconds, observe, passedByAll } from "./clocks.js";
import { h } from "./dom.js";
import { isServing } from "./source.js";
import { duration, missing, number, silent, sum, time } from "./widgets.js";

const WINDOW = 900;
/** A short history fills the chart, down to this many seconds. */
const MIN_WINDOW = 60;
/** Seconds that the figure above a chart covers. One sample of a quiet site is mostly chance. */
const RECENT = 10;

/** Each node's samples, with the times of its own clock. They stay when it fails. @type {Map<string, Sample[]>} */
const kept = new Map();
let after = 0;
/** The nodes that did not answer the last poll. @type {string[]} */
let absent = [];

export const traffic = new Resource(async () => {
  const sentAt = nowInSeconds();
  /** @type {PerNode<Traffic>} */
  const all = await get(`lb/v1/traffic?node=all&after=${after}`);
  const live = answered(all);
  for (const { node, body } of live) {
    const earlier = (kept.get(node) ?? []).filter((sample) => sample.time < (body.samples[0]?.time ?? Infinity));
    kept.set(node, [...earlier, ...body.samples].slice(-WINDOW / body.interval));
    observe(node, body, sentAt);
  }
  // A node that returns, or whose clock was set back, has new samples before `after`.
  const isContinuous = live.every(({ node, body }) => body.samples.length > 0 && !absent.includes(node));
  after = isContinuous ? Math.max(0, passedByAll(live.map(({ node }) => node)) - RECENT) : 0;
  absent = silent(all);

  /** @type {[string, Sample[]][]} */
  const aligned = [...kept].map(([node, samples]) => [node, samples.map((sample) => ({ ...sample, time: sample.time + lagOf(node) }))]);
  // The newest interval counts once every node that is still sampling has reported it.
  const ends = live.flatMap(({ node, body }) => body.samples.slice(-1).map((sample) => sample.time + lagOf(node)));
  const end = Math.min(nowInSeconds(), ...ends.filter((own) => own > sentAt - RECENT));
  const { interval, latency_bounds_us: bounds } = live[0].body;
  const nodes = all.map(({ node }) => node);
  return { samples: combine(end, nodes, aligned), end, interval, bounds, nodes, silent: absent };
});

/**
 * Adds up the nodes' samples, and omits the times at which the traffic is unknown.
 * @param {number} end @param {string[]} nodes @param {[string, Sample[]][]} samplesByNode
 */
export function combine(end, nodes, samplesByNode) {
  const histories = new Map(samplesByNode);
  /** @type {Map<number, Sample>} */
  const totals = new Map();
  for (const sample of [...histories.values()].flat()) {
    if (sample.time > end || sample.time <= end - WINDOW) continue;
    const other = totals.get(sample.time);
    totals.set(sample.time, other ? add(other, sample) : sample);
  }
  // The traffic may have been on a node whose history is lost, so standbys alone prove no total.
  const known = nodes.map((node) => new Set(histories.get(node)?.map((sample) => sample.time)));
  const isKnown = (/** @type {Sample} */ sample) => !sample.is_standby || known.every((times) => times.has(sample.time));
  return [...totals.values()].filter(isKnown).toSorted((one, other) => one.time - other.time);
}

/** @param {Sample} one @param {Sample} other @returns {Sample} */
const add = (one, other) => ({
  time: other.time,
  requests: one.requests + other.requests,
  errors: one.errors + other.errors,
  latency: one.latency.map((count, index) => count + other.latency[index]),
  latency_sum_us: one.latency_sum_us + other.latency_sum_us,
  is_standby: one.is_standby && other.is_standby,
});

/** Returns the mean response time in milliseconds, or NaN without responses. @param {Sample} sample */
export const meanTime = (sample) => sample.latency_sum_us / sum(sample.latency) / 1000;

/**
 * Describes the 99th percentile by a bound of its bucket. A value within the bucket could be wrong by a factor of four.
 * @param {Sample} sample @param {number[]} bounds Microseconds.
 */
export function tail({ latency }, bounds) {
  let rest = sum(latency) * 0.99;
  if (rest === 0) return "no responses";
  for (const [index, bound] of bounds.entries()) {
    rest -= latency[index];
    if (rest <= 0) return `mean, 99 % within ${duration(bound / 1000)}`;
  }
  const share = latency[bounds.length] / sum(latency);
  return `mean, ${number(share * 100)} % over ${duration(Math.max(...bounds) / 1000)}`;
}

/** Rounds up to 1, 2 or 5 times a power of ten. @param {number} peak */
function ceiling(peak) {
  const unit = 10 ** Math.floor(Math.log10(Math.max(peak, 1)));
  return unit * ([1, 2, 5].find((factor) => factor * unit >= peak * 1.05) ?? 10);
}

/**
 * @typedef {object} Series
 * @property {string} title
 * @property {string} style The class of the line.
 * @property {(sample: Sample, seconds: number) => number} read
 * @property {(value: number) => string} format
 * @property {(recent: Sample) => string} remark The text after the figure.
 */

/** Returns whether the clients may be on a node that does not answer, as when a former holder is cut off. */
function isElsewhere() {
  const { nodes = [], silent: silentNodes = [] } = traffic.value ?? {};
  return silentNodes.length > 0 && !nodes.some((node) => !silentNodes.includes(node) && isServing(node));
}

/** @param {Series} series */
function chart({ title, style, read, format, remark }) {
  const { samples: all, interval, end: reported } = traffic.value ?? { samples: [], interval: 1, end: 0 };
  // A leader that is cut off does not count as a standby, so its idle intervals would pass for an idle site.
  const isBlind = isElsewhere();
  const samples = isBlind ? all.slice(0, all.findLastIndex(({ requests }) => requests > 0) + 1) : all;
  const newest = samples.at(-1)?.time ?? 0;
  // The figure needs the last interval that the nodes have reported, and that report must be recent.
  const isCurrent = !isBlind && newest > reported - interval && newest > nowInSeconds() - RECENT;
  const end = isCurrent ? newest : Math.round(nowInSeconds());
  const span = Math.min(WINDOW, Math.max(1, Math.ceil((end - (samples[0]?.time ?? end)) / MIN_WINDOW)) * MIN_WINDOW);
  const values = samples.map((sample) => read(sample, interval));
  const peak = Math.max(0, ...values.filter(Number.isFinite));
  const top = ceiling(peak);
  const line = samples.map(({ time: at }, index) => {
    if (!Number.isFinite(values[index]) || at < end - span) return "";
    const isJoined = Number.isFinite(values[index - 1]) && samples[index - 1].time === at - interval && at - interval >= end - span;
    const point = `${span - end + at} ${(100 - (values[index] / top) * 100).toFixed(1)}`;
    return isJoined ? `L${point}` : `M${point}h0`;
  });

  const latest = samples.filter((sample) => sample.time > end - RECENT);
  const recent = isCurrent && latest.reduce(add);
  const age = newest > 0 ? [" unknown since ", time(newest * 1000)] : " unknown";
  const figure = recent ? format(read(recent, latest.length * interval)) : "–";

  const label = `${title}, with a peak of ${format(peak)}`;
  return h(isCurrent ? "section.panel.chart" : "section.panel.chart.unknown", {},
    h("h2", {}, title),
    h("p.figures", {}, h("b", {}, figure), recent ? ` ${remark(recent)}` : age),
    h("small", {}, format(top)),
    h("svg", { viewBox: `0 0 ${span} 100`, preserveAspectRatio: "none", role: "img", "aria-label": label },
      h("path.grid", { d: [0, 50, 100].map((y) => `M0 ${y}H${span}`).join("") }),
      h(`path.${peak > 0 ? style : "flat"}`, { d: line.join("") }),
    ),
    h("div.spread", {}, h("small", {}, `${span / 60} min ago`), h("small", {}, "now")),
  );
}

/** @param {number} rate */
const perSecond = (rate) => `${number(rate)}/s`;

export function charts() {
  const { bounds = [], silent: nodes = [] } = traffic.read() ?? {};
  const all = [
    chart({
      title: "Requests",
      style: "main",
      read: ({ requests }, seconds) => requests / seconds,
      format: perSecond,
      remark: () => `in the last ${RECENT} s`,
    }),
    chart({
      title: "Errors",
      style: "errors",
      read: ({ errors }, seconds) => errors / seconds,
      format: perSecond,
      remark: ({ errors, requests }) => (errors > 0 ? `${number((100 * errors) / Math.max(requests, errors))} % of requests` : ""),
    }),
    chart({ title: "Server response time", style: "main", read: meanTime, format: duration, remark: (recent) => tail(recent, bounds) }),
  ];
  return [h("div.cards", { key: "charts" }, all), missing(nodes)];
}
