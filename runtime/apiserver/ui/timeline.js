// Draws a pod's timeline: one lane per container, with its states, exits and probe results.

import { h, svg } from "./dom.js";
import { dateTime, duration, joined } from "./format.js";

/** Minimum width of a bar, and of all bars of a class that the legend explains, in percent. */
const MIN_WIDTH = 0.4;
/** The classes that the legend explains, in its order. */
const LEGEND =
  "waiting pulling starting running ready stopping succeeded failed interrupted back-off error-exit probe-passed probe-failed interruption";
/** @type {Record<string, string>} */
const LEGEND_LABELS = { running: "running, not ready", interruption: "reboot or agent restart" };

/** The reasons of exits that the node caused. */
const INTERRUPTIONS = ["NodeRebooted", "AgentRestarted"];

/** @type {(exit: {exitCode: number, reason?: string} | undefined) => boolean} */
export const isFailure = (exit) => Boolean(exit?.exitCode) && !INTERRUPTIONS.includes(exit?.reason ?? "");

/** @type {(change: Change) => string} */
function stateClass({ what, detail }) {
  if (what !== "exited") return what;
  if (INTERRUPTIONS.some((reason) => detail?.endsWith(reason))) return "interrupted";
  return detail?.startsWith("0 ") ? "succeeded" : "failed";
}

/**
 * Returns the elements of the picture.
 * @param {Timeline} timeline
 * @param {number} range Maximum length of the time axis, in seconds.
 */
export function drawTimeline(timeline, range) {
  const { changes, containers, seconds: end, start, completeSince = 0 } = timeline;
  // The picture includes the events and exits that were saved before the agent's start. A state may be much older.
  const saved = [...changes.filter(({ kind }) => kind === "event"), ...containers.flatMap(({ exits }) => exits)];
  const from = Math.max(Math.min(completeSince, ...saved.map(({ seconds }) => seconds)), end - range);
  /** @type {(seconds: number) => number} */
  const x = (seconds) => (100 * (Math.max(seconds, from) - from)) / Math.max(end - from, 0.001);
  /** @type {(seconds: number) => string} */
  const when = (seconds) => (start ? dateTime(Date.parse(start) + seconds * 1000) : duration(seconds));
  // The total width of each class, in percent.
  /** @type {Record<string, number>} */
  const widths = {};

  /** @type {(kind: string, first: number, last: number, y: number, height: number, title: string) => Child} */
  function bar(kind, first, last, y, height, title) {
    if (last < from) return null;
    const width = Math.max(x(last) - x(first), MIN_WIDTH);
    // The next state covers a short one, but nothing covers a probe result.
    widths[kind] = (widths[kind] ?? 0) + (kind.startsWith("probe") ? width : x(last) - x(first));
    const shape = { class: kind, x: `${Math.min(x(first), 100 - width)}%`, width: `${width}%`, y, height };
    return svg("rect", shape, svg("title", {}, joined(title, when(first))));
  }

  /** @type {(lane: Lane) => Child} */
  function drawLane({ name, role, probes, exits }) {
    const states = changes.filter((change) => change.kind === "state" && change.container === name);
    const bars = states.map((state, index) => {
      const last = states[index + 1]?.seconds ?? end;
      return bar(stateClass(state), state.seconds, last, 4, 22, joined(state.what, state.detail));
    });
    // Failures are drawn last, so that the successes of another probe do not cover them.
    const results = [true, false].flatMap((success) =>
      probes
        .filter((probe) => probe.success === success)
        .map(({ seconds, until, kind }) =>
          bar(success ? "probe-passed" : "probe-failed", seconds, until ?? seconds, 29, success ? 3 : 7, `${kind} probe`),
        ),
    );
    const errors = exits.filter((exit) => isFailure(exit) && exit.seconds >= from);
    const marks = errors.map(({ seconds, exitCode, reason }) => {
      widths["error-exit"] = MIN_WIDTH;
      const title = svg("title", {}, joined(`exit code ${exitCode}`, reason, when(seconds)));
      return svg("circle", { class: "bad", cx: `${x(seconds)}%`, cy: 5, r: 5 }, title);
    });
    const interruptions = changes.filter((change) => change.kind === "node" && change.seconds >= from);
    const lines = interruptions.map(({ seconds, what }) => {
      widths.interruption = MIN_WIDTH;
      const at = `${x(seconds)}%`;
      return svg("line", { x1: at, x2: at, y2: 36 }, svg("title", {}, joined(what, when(seconds))));
    });
    const frame = { class: "lane", role: "img", "aria-label": `Timeline of container ${name}` };
    const label = h("div", name, role !== "app" && h("span.muted", ` ${role}`));
    return h("div", label, svg("svg", frame, ...bars, ...results, ...lines, ...marks));
  }

  const lanes = containers.map(drawLane);
  const kinds = LEGEND.split(" ").filter((kind) => widths[kind] >= MIN_WIDTH);
  const legend = kinds.map((kind) => h("span", h(`i.${kind}`), LEGEND_LABELS[kind] ?? kind.replace(/-(?!off)/, " ")));
  const axis = h("div.axis", h("span", when(from)), h("span", `${duration(end - from)} later`));
  const note = from < completeSince && h("p.muted", `Before ${when(completeSince)}, some changes may be missing.`);
  return [...lanes, axis, h("div.legend.muted", ...legend), note];
}
