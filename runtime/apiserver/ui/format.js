// Formats quantities and times.

/** @type {(amount: number) => string} */
export function bytes(amount) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(amount, 1)) / 10), units.length - 1);
  return `${Number((amount / 1024 ** power).toPrecision(3))}\u00a0${units[power]}`;
}

/**
 * Formats a number of busy CPUs as a percentage of one.
 * @param {number} cpus
 */
export const percent = (cpus) => `${Number((cpus * 100).toFixed(cpus < 0.1 ? 1 : 0))}%`;

/** @type {(seconds: number) => string} */
export function duration(seconds) {
  if (seconds < 120) return `${Math.max(Math.round(seconds), 0)} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} days`;
}

/**
 * Formats the time since an instant. `now` is the node's time, because the browser's clock may differ from it.
 * @param {string | undefined} time
 * @param {string} now
 */
export const ago = (time, now) => (time ? `${duration((Date.parse(now) - Date.parse(time)) / 1000)} ago` : "");

/** @type {(time: string | number) => string} */
export const clock = (time) => new Date(time).toLocaleTimeString([], { hourCycle: "h23" });

/** @type {(time: string | number) => string} */
export const dateTime = (time) =>
  new Date(time).toLocaleString([], { dateStyle: "medium", timeStyle: "medium", hourCycle: "h23" });

/** @type {(number: number, noun: string) => string} */
export const count = (number, noun) => `${number} ${noun}${number === 1 ? "" : "s"}`;

/** @type {(...parts: (string | false | undefined)[]) => string} */
export const joined = (...parts) => parts.filter(Boolean).join(" · ");
