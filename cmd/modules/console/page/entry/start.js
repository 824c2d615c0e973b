// Signs in, and then loads the console. Only the files of this folder are served without a session.

const KEY = "weft-console-key";
const WANTED = "weft-console-wanted";
const WANTED_MS = 3600000;
const entry = /** @type {HTMLElement} */ (document.getElementById("entry"));

/** The secret that goes with the cookie. Unlike a cookie, it is kept apart for each port. */
export function sessionKey() {
  return localStorage.getItem(KEY) ?? "";
}

/** The view that was asked for without a session. The link that signs in may open in another tab. */
function wantedAddress() {
  const { address, at } = JSON.parse(localStorage.getItem(WANTED) ?? "{}");
  return Date.now() - at < WANTED_MS ? address : "#/map";
}

/** Replace the page by the way back in. @param {string} title @param {string} reason */
export function showEntry(title, reason) {
  if (location.hash.startsWith("#/")) localStorage.setItem(WANTED, JSON.stringify({ address: location.hash, at: Date.now() }));
  document.title = "weft";
  document.body.replaceChildren(entry);
  for (const [id, text] of [["entry-title", title], ["entry-text", reason]]) {
    document.getElementById(id)?.replaceChildren(text);
  }
  document.getElementById("entry-help")?.removeAttribute("hidden");
  if (location.protocol === "https:") entry.querySelector("pre")?.replaceChildren("weft console --direct");
  entry.focus();
}

export async function signOut() {
  const response = await fetch("session", { method: "DELETE", headers: { "weft-console": sessionKey() } });
  if (!response.ok && response.status !== 401) throw new Error(`the session was not ended: status ${response.status}`);
  localStorage.removeItem(KEY);
}

/** Exchange the code of a link for a session. @param {string} code @returns {Promise<string>} why not */
async function signIn(code) {
  history.replaceState(null, "", wantedAddress());
  const response = await fetch("session", { method: "POST", body: code });
  if (!response.ok) return "This link was used before, or has expired.";
  localStorage.setItem(KEY, await response.text());
  localStorage.removeItem(WANTED);
  return "";
}

async function start() {
  document.documentElement.dataset.theme = localStorage.getItem("weft-console-theme") ?? "";
  const code = location.hash.match(/^#login=(.*)/)?.[1];
  const refusal = code === undefined ? "" : await signIn(code);
  const probe = await fetch("main.js");
  if (!probe.ok || !sessionKey()) {
    showEntry("Sign in to weft", refusal || "This browser has no session, or its session has ended.");
    return;
  }
  (await import("../main.js")).run();
}

addEventListener("hashchange", () => {
  if (location.hash.startsWith("#login=")) location.reload();
});
addEventListener("storage", (event) => event.key === KEY && event.newValue && entry.isConnected && location.reload());
start().catch((error) => showEntry("The console did not start", String(error)));
