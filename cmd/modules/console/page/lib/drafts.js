// Texts of the editor that were not applied. They outlast a reload and the end of a session, until
// their author signs out. One with a key or a password is kept only in memory.
import { caller } from "./session.js";

const PREFIX = "weft-console-draft ";
const SECRET = /PRIVATE KEY|privateKey|password|\b(Credential|Secret)\b/;

/** @typedef {{text: string, base: string}} Draft `base` is the stored document from which it began */

/** Those that are not in the browser's storage. @type {Map<string, Draft>} */
const unsaved = new Map();
addEventListener("beforeunload", (event) => unsaved.size > 0 && event.preventDefault());

/** @param {string} address */
function keyOf(address) {
  return `${PREFIX}${caller.name.replace(/ \(credential \w+\)$|,? pid \d+/g, "")} ${address}`;
}

/** @param {string} address @returns {Draft | undefined} */
export function findDraft(address) {
  return unsaved.get(address) ?? JSON.parse(localStorage.getItem(keyOf(address)) ?? "null") ?? undefined;
}

/** @param {string} address */
export function dropDraft(address) {
  unsaved.delete(address);
  localStorage.removeItem(keyOf(address));
}

/** @param {string} address @param {Draft} draft */
export function keepDraft(address, draft) {
  dropDraft(address);
  try {
    if (!SECRET.test(draft.text)) return localStorage.setItem(keyOf(address), JSON.stringify(draft));
  } catch {
    // The storage is full.
  }
  unsaved.set(address, draft);
}

export function dropAllDrafts() {
  unsaved.clear();
  for (const key of Object.keys(localStorage)) if (key.startsWith(PREFIX)) localStorage.removeItem(key);
}
