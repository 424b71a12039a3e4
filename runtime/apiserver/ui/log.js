// Shows the log of a container and follows it.

import { ApiError, request } from "./api.js";
import { byId, h, show } from "./dom.js";
import { clock, dateTime } from "./format.js";

const MAX_LINES = 1000;
/** Maximum number of characters that are shown of one line. */
const MAX_LINE_LENGTH = 4096;
/** Pause between two reads, in milliseconds. It keeps the page responsive while a container floods its log. */
const READ_PAUSE = 100;
// oxlint-disable-next-line no-control-regex
const TERMINAL_CODES = /\u001b\[[0-?]*[ -/]*[@-~]|[\u0000-\u0008\u000b-\u001f\u007f]/g;

/** Identifies the log that is shown. It is empty if the next call of `showLog` must send a request. */
let shownLog = "";
let logRequest = new AbortController();

/** Ends the current request, and keeps the lines. */
export function stopLog() {
  logRequest.abort();
  shownLog = "";
}

/**
 * Shows a log, unless it is already shown.
 * @param {string} path The path of the pod.
 * @param {string} container
 * @param {boolean} previous Whether to show the previous run instead of following the current one.
 * @param {string} instance A text that changes when the container starts again.
 */
export async function showLog(path, container, previous, instance) {
  const options = { container, timestamps: "true", tailLines: String(MAX_LINES), [previous ? "previous" : "follow"]: "true" };
  const url = `${path}/log?${new URLSearchParams(options)}`;
  if (shownLog === url + instance) return;
  stopLog();
  shownLog = url + instance;
  logRequest = new AbortController();
  const { signal } = logRequest;
  try {
    const response = await request(url, signal);
    show("log");
    show("log-state", previous ? "Loading…" : "Following the output.");
    await readLines(response, signal);
    const ending = previous ? "End of the previous run." : "The container has stopped.";
    show("log-state", byId("log").firstChild ? ending : `No output. ${ending}`);
  } catch (error) {
    if (signal.aborted) return;
    shownLog = "";
    if (error instanceof ApiError) show("log");
    show("log-state", error instanceof ApiError ? error.message : "The connection was lost. Reconnecting…");
  }
}

/** @type {(response: Response, signal: AbortSignal) => Promise<void>} */
async function readLines(response, signal) {
  const reader = /** @type {ReadableStream<Uint8Array>} */ (response.body).getReader();
  const decoder = new TextDecoder();
  /** The unterminated last line. */
  let partial = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (signal.aborted) throw signal.reason;
    if (done) return;
    const lines = (partial + decoder.decode(value, { stream: true })).split("\n");
    const replacesLast = partial !== "";
    partial = (lines.pop() ?? "").slice(0, 2 * MAX_LINE_LENGTH);
    appendLines(partial ? [...lines, partial] : lines, replacesLast);
    await new Promise((resolve) => setTimeout(resolve, READ_PAUSE));
  }
}

/** @type {(lines: string[], replacesLast: boolean) => void} */
function appendLines(lines, replacesLast) {
  const log = byId("log");
  const isAtEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 30;
  if (replacesLast) log.lastChild?.remove();
  log.append(...lines.slice(-MAX_LINES).map(logLine));
  while (log.childElementCount > MAX_LINES) log.firstChild?.remove();
  if (isAtEnd) log.scrollTop = log.scrollHeight;
}

/** @param {string} line A timestamp, a space and the text. */
function logLine(line) {
  const [, stamp, text = line] = /^(\d{4}-\S+Z) (.*)$/s.exec(line) ?? [];
  const isToday = new Date(stamp).toDateString() === new Date().toDateString();
  const time = stamp && h("time", `${isToday ? clock(stamp) : dateTime(stamp)} `);
  const visible = text.slice(0, MAX_LINE_LENGTH).replace(TERMINAL_CODES, "");
  return h("div", time, visible, text.length > MAX_LINE_LENGTH && " […]");
}
