// Selects the view from the URL's fragment, signs the user in, and polls the node while the page is visible.

import { ApiError, findToken, getJson, hasToken, setToken } from "./api.js";
import { byId, control, show } from "./dom.js";
import { clock } from "./format.js";
import { stopLog } from "./log.js";
import { loadOverview } from "./overview.js";
import { loadPod, resetPod } from "./pod.js";

/** Minimum pause between two refreshes, in milliseconds. */
const MIN_PAUSE = 3000;
/** Maximum pause between two refreshes, in milliseconds. */
const MAX_PAUSE = 60000;
/** Ratio of the pause to the duration of a refresh. It limits the load on a slow node with many pods. */
const PAUSE_FACTOR = 5;
/** The elements with data of the node, apart from the log. */
const CONTENT_IDS = "node-name summary pods usage warnings facts pod-heading timeline pod-usage history containers footer";

/** Number of the latest refresh. The results of earlier ones are discarded. */
let generation = 0;
let refreshTimer = 0;
/** Shows the latest data again, after a control has changed. */
let render = () => {};

/** @param {string} id The view to show. The others are hidden. */
function showView(id) {
  for (const view of ["sign-in", "overview", "pod"]) byId(view).hidden = view !== id;
  byId("sign-out").hidden = !hasToken();
}

/** @param {string} message The error, or an empty string if there is none. */
function showError(message) {
  show("error", message);
  byId("error").hidden = !message;
  document.body.classList.toggle("stale", Boolean(message));
}

/** @param {string} message The reason why the user must sign in again, if any. */
function signOut(message) {
  generation += 1;
  clearTimeout(refreshTimer);
  setToken("");
  resetPod();
  render = () => {};
  for (const id of CONTENT_IDS.split(" ")) show(id);
  document.title = "Husk";
  showView("sign-in");
  showError(message);
}

/** @param {string} text A token, or a text that contains one. */
function signIn(text) {
  setToken(findToken(text));
  control("token").value = control("kubeconfig").value = "";
  if (hasToken()) void refresh();
  else signOut("No single token was found. Enter only the token, or open a kubeconfig that contains exactly one.");
}

async function refresh() {
  clearTimeout(refreshTimer);
  const [current, started] = [++generation, performance.now()];
  const [, namespace, name] = /^#\/pods\/([a-z0-9][a-z0-9.-]*)\/([a-z0-9][a-z0-9.-]*)$/.exec(location.hash) ?? [];
  let pause = MIN_PAUSE;
  try {
    /** @type {Status} */
    const status = await getJson(name ? `ui/status?pod=${namespace}/${name}` : "ui/status");
    const loaded = await (name ? loadPod(status, namespace, name) : loadOverview(status));
    if (current !== generation) return;
    render = loaded;
    showView(name ? "pod" : "overview");
    render();
    showError("");
    document.title = `${name ?? status.name} · Husk`;
    show("node-name", status.name);
    show("footer", `Signed in as ${status.user} · read-only · updated at ${clock(Date.now())}`);
    pause = Math.min(Math.max(MIN_PAUSE, PAUSE_FACTOR * (performance.now() - started)), MAX_PAUSE);
  } catch (error) {
    if (current !== generation) return;
    if (!(error instanceof ApiError)) {
      showError(`The node does not respond, so this page may be out of date. Retrying… (${error})`);
    } else if (error.code === 401) {
      return signOut(hasToken() ? "The node rejected the token. It may be mistyped, expired or revoked." : "");
    } else if (error.code === 403) {
      return signOut(`${error.message}. Sign in with a token that can list the pods of all namespaces.`);
    } else {
      showError(error.message);
    }
  }
  if (!document.hidden) refreshTimer = setTimeout(refresh, pause);
}

/** Shows the view that the fragment names. A token in it is removed from the address bar. */
function navigate() {
  if (location.hash.startsWith("#token=")) {
    setToken(findToken(location.hash));
    history.replaceState(null, "", location.pathname);
  }
  resetPod();
  render = () => {};
  showView("");
  void refresh();
}

byId("sign-in").addEventListener("submit", (event) => {
  event.preventDefault();
  signIn(control("token").value);
});
byId("kubeconfig").addEventListener("change", async () => {
  const file = control("kubeconfig").files?.[0];
  if (file) signIn(await file.slice(0, 2 ** 20).text());
});
byId("sign-out").addEventListener("click", () => signOut(""));
for (const id of ["filter", "range", "run"]) byId(id).addEventListener("input", () => render());
byId("container").addEventListener("input", () => {
  if (control("run").value === "paused") control("run").value = "live";
  render();
});
byId("containers").addEventListener("click", ({ target }) => {
  if (!(target instanceof HTMLButtonElement)) return;
  [control("container").value, control("run").value] = [target.value, "previous"];
  render();
  byId("log").scrollIntoView({ block: "center" });
});
document.addEventListener("visibilitychange", () => {
  if (document.hidden) stopLog();
  else if (byId("sign-in").hidden) void refresh();
});
addEventListener("hashchange", navigate);
navigate();
