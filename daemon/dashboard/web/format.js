// Numbers, times and links as text.

import { withQuery } from "./api.js";

const BINARY = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
const DECIMAL = { n: 1e-9, u: 1e-6, m: 1e-3, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, E: 1e18 };

/** The value of a Kubernetes quantity. */
export function quantity(text) {
  const [, number, suffix] = /^(.*?)([a-zA-Z]*)$/.exec(text);
  return Number(number) * (DECIMAL[suffix] ?? 1024 ** (BINARY.indexOf(suffix) + 1));
}

export function bytes(size) {
  const power = Math.min(Math.floor(Math.log2(size || 1) / 10), BINARY.length);
  return power ? `${+(size / 1024 ** power).toFixed(1)} ${BINARY[power - 1]}B` : `${size} B`;
}

export function duration(ms) {
  const seconds = Math.max(0, Math.round(ms / 1000));
  const parts = [
    [Math.floor(seconds / 86400), "d"],
    [Math.floor(seconds / 3600) % 24, "h"],
    [Math.floor(seconds / 60) % 60, "m"],
    [seconds % 60, "s"],
  ];
  const first = parts.findIndex(([amount]) => amount);
  const shown = parts.slice(first, first + 2).filter(([amount]) => amount);
  return shown.map((part) => part.join("")).join(" ") || "0s";
}

export const age = (time) => (time ? duration(Date.now() - new Date(time)).split(" ")[0] : "");
export const ago = (time) => time && `${age(time)} ago`;

/** How long a workflow or task ran, or has been running. A retried workflow has its earlier time. */
export function runTime({ startedAt, finishedAt, earlierSeconds = 0 }) {
  const end = finishedAt ? Date.parse(finishedAt) : Date.now();
  return startedAt ? duration(end - Date.parse(startedAt) + earlierSeconds * 1000) : "";
}

export const number = (amount) => amount.toLocaleString("en");
export const count = (amount, noun) => `${number(amount)} ${noun}${amount === 1 ? "" : "s"}`;

export const naturalOrder = new Intl.Collator("en", { numeric: true }).compare;
export const sortedByName = (objects) => objects.toSorted((a, b) => naturalOrder(a.metadata.name, b.metadata.name));

/** A link within the dashboard. */
export const route = (parts, parameters = {}) => withQuery(`#/${parts.map(encodeURIComponent).join("/")}`, parameters);
export const routeTo = (page, { metadata }, parameters) => route([page, metadata.namespace, metadata.name], parameters);
