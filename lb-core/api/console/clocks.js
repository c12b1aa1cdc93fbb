// Converts the nodes' times to the browser's clock, because all these clocks may differ.

/** Seconds by which a clock may differ without being corrected. The samples allow no better estimate. */
const TOLERANCE = 2;

/** Each node's newest sample, and the seconds by which its clock is behind. @type {Map<string, {newest: number, lag: number}>} */
const clocks = new Map();

export const nowInSeconds = () => Date.now() / 1000;

/**
 * Estimates a node's clock from its newest sample, which was at most one interval old during the request.
 * @param {string} node @param {Traffic} traffic @param {number} sentAt The start of the request, in seconds.
 */
export function observe(node, { samples, interval }, sentAt) {
  const newest = samples.at(-1)?.time;
  const known = clocks.get(node);
  // A node that has stopped sampling must not pass for one whose clock is behind.
  if (newest === undefined || newest === known?.newest) return;
  const least = sentAt - interval - newest;
  const most = nowInSeconds() - newest;
  const fits = (/** @type {number} */ lag) => lag >= least - TOLERANCE && lag <= most + TOLERANCE;
  // A multiple of the interval keeps the nodes' samples at the same times.
  const estimate = Math.round((least + most) / 2 / interval) * interval;
  clocks.set(node, { newest, lag: [0, known?.lag ?? 0].find(fits) ?? estimate });
}

/** Returns the seconds by which a node's clock is behind the browser's. @param {string} node */
export const lagOf = (node) => clocks.get(node)?.lag ?? 0;

/** @param {string} node @param {number} milliseconds A time on that node's clock. */
export const localTime = (node, milliseconds) => milliseconds + lagOf(node) * 1000;

/** Returns a time in seconds that each of `nodes` has passed on its own clock. @param {string[]} nodes */
export const passedByAll = (nodes) => Math.min(...nodes.map((node) => clocks.get(node)?.newest ?? 0));
