// Names the node whose values a view shows, and greys the view if clients may get other values.

import { cluster, holders, user } from "./api.js";
import { h } from "./dom.js";
import { badge, note } from "./widgets.js";

/** Returns whether `node` serves clients. Without addresses that move, every node does. @param {string} node */
export function isServing(node) {
  const state = cluster.read();
  const hasAddresses = state && (state.vips.length > 0 || state.scripted);
  return !hasAddresses || holders().includes(node);
}

/** @param {string | undefined} node The node whose values `content` has, once it has any. @param {import("./dom.js").Child} content */
export function withSource(node, content) {
  const isDoubtful = node !== undefined && !isServing(node);
  const isRemote = node !== undefined && node !== user.value?.node;
  const doubt = `These are the values of ${node}, which serves no clients. Clients may get others.`;
  return [
    isDoubtful && h("p", { id: "source", key: "source" }, badge("warning", doubt)),
    h(isDoubtful ? "div.unknown" : "div", { key: "values" }, content),
    isRemote && !isDoubtful && note(`These are the values of ${node}, which serves the clients.`),
  ];
}
