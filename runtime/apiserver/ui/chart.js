// Draws CPU and memory usage over the last hour.

import { h, svg } from "./dom.js";
import { bytes, duration, percent } from "./format.js";

/** The lengths of the time axis in seconds. The shortest one that covers the samples is used. */
const SPANS = [120, 600, 3600];

/**
 * Returns a card with one chart. Each point is drawn over the interval that it summarizes, and gaps stay empty.
 * @param {string} title
 * @param {[number, number][]} points The age in seconds and the value.
 * @param {number} step
 * @param {number} top The value at the upper edge.
 * @param {(value: number) => string} format
 */
function chart(title, points, step, top, format) {
  const span = SPANS.find((seconds) => seconds >= (points[0]?.[0] ?? 0)) ?? Math.max(...SPANS);
  let outline = "";
  let end = -Infinity;
  for (const [age, value] of points) {
    const [right, y] = [span - age, (100 - (100 * value) / top).toFixed(1)];
    outline += right - end > 2 * step ? `${outline && "V102"}M${right - step} 102V${y}` : `V${y}`;
    outline += `H${right}`;
    end = right;
  }
  // The latest value holds until the next sample is due.
  if (span - end <= 2 * step) outline += `H${span}`;
  const latest = points.at(-1);
  const peak = `peak ${format(Math.max(0, ...points.map(([, value]) => value)))}`;
  const label = `${title} over the last ${duration(span)}, ${peak}`;
  const frame = { class: "chart", viewBox: `0 0 ${span} 100`, preserveAspectRatio: "none", role: "img", "aria-label": label };
  const grid = [0.5, 50].map((y) => svg("line", { x2: span, y1: y, y2: y }));
  return h(
    "section.card",
    h("div.heading", h("h2", title), h("b", latest ? format(latest[1]) : "No samples yet")),
    h(
      "div",
      h("div.axis", h("span", format(top)), latest && h("span", peak)),
      svg("svg", frame, ...grid, latest && svg("path", { d: `${outline}V102` })),
      h("div.axis", h("span", `${duration(span)} ago`), h("span", "now")),
    ),
  );
}

/**
 * Returns the charts of a node or a pod. Without a known capacity, the scale follows the peak.
 * @param {Series | undefined} series
 * @param {number} [cpus] The number of CPUs that count as 100%.
 * @param {number} [memory] The capacity in bytes.
 */
export function usageCharts(series, cpus, memory) {
  const { points, stepSeconds } = series ?? { points: [], stepSeconds: 0 };
  const cpuPoints = points.map(([age, busy]) => /** @type {[number, number]} */ ([age, busy / (cpus || 1)]));
  const memoryPoints = points.map(([age, , used]) => /** @type {[number, number]} */ ([age, used]));
  const [cpuPeak, memoryPeak] = [cpuPoints, memoryPoints].map((all) => Math.max(0, ...all.map(([, value]) => value)));
  const cpuTop = cpus ? Math.max(1, cpuPeak) : Math.max(Math.ceil(cpuPeak * 10), 1) / 10;
  const memoryTop = memory || 2 ** Math.ceil(Math.log2(Math.max(memoryPeak * 1.1, 2 ** 20)));
  return [
    chart("CPU", cpuPoints, stepSeconds, cpuTop, percent),
    chart("Memory", memoryPoints, stepSeconds, memoryTop, bytes),
  ];
}
