// Sends GET requests to the node's API.
//
// The token is in `sessionStorage`, not in a cookie: a browser would also send a cookie to the node's other ports, on
// which pods listen.

const TOKEN_KEY = "husk-token";
/** Timeout for a response that is not a stream, in milliseconds. */
const TIMEOUT = 30000;

/** A response with an error status. */
export class ApiError extends Error {
  /**
   * @param {number} code
   * @param {string} message
   */
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

/** The token. A browser that blocks storage keeps it only until the page is reloaded. */
let token = "";
try {
  token = sessionStorage.getItem(TOKEN_KEY) ?? "";
} catch {}

export const hasToken = () => token !== "";

/** @param {string} value The new token, or an empty string to sign out. */
export function setToken(value) {
  token = value;
  try {
    sessionStorage.setItem(TOKEN_KEY, value);
  } catch {}
}

/**
 * Returns the token in a kubeconfig, a sign-in link or an `Authorization` header, or the text itself if it is a token.
 * Returns an empty string if there is none, or if there are several, because the others belong to other servers.
 * @param {string} text
 */
export function findToken(text) {
  // Windows PowerShell redirects output to files in UTF-16.
  const ascii = text.replaceAll("\0", "");
  const [first, ...others] = ascii.matchAll(/(?:\btoken["']?\s*[:=]|\bbearer\s)\s*["']?([\w.~+/=-]+)/gi);
  if (others.some((other) => other[1] !== first[1])) return "";
  return first?.[1] ?? /^\s*([!-~]+)\s*$/.exec(ascii)?.[1] ?? "";
}

/**
 * Returns a successful response. `path` is relative to the API's root, so that the page also works behind a proxy.
 * @param {string} path
 * @param {AbortSignal} signal
 */
export async function request(path, signal) {
  const headers = token ? { Authorization: `Bearer ${token}` } : undefined;
  const root = location.pathname.replace(/\/+ui\/*$/, "");
  const response = await fetch(`${location.origin}${root}/${path}`, { headers, signal, cache: "no-store" });
  if (response.ok) return response;
  const status = await response.json().catch(() => ({}));
  throw new ApiError(response.status, status.message ?? `The node responded with HTTP status ${response.status}.`);
}

/** @type {<T>(path: string) => Promise<T>} */
export async function getJson(path) {
  const controller = new AbortController();
  const timer = setTimeout(() => controller.abort(), TIMEOUT);
  try {
    return await (await request(path, controller.signal)).json();
  } finally {
    clearTimeout(timer);
  }
}

/**
 * Returns a response, or the error if the object does not exist or the user may not read it.
 * @type {<T>(path: string) => Promise<T | ApiError>}
 */
export async function tryJson(path) {
  try {
    return await getJson(path);
  } catch (error) {
    if (error instanceof ApiError && [403, 404].includes(error.code)) return error;
    throw error;
  }
}

/** @type {(namespace: string, name: string) => string} */
export const podPath = (namespace, name) =>
  `api/v1/namespaces/${encodeURIComponent(namespace)}/pods/${encodeURIComponent(name)}`;
