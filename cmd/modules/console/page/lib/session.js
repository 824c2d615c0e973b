// Who is signed in. The server decides what is allowed; this only keeps the page from offering more.

/** @type {Caller} */
export const caller = { name: "", role: "view" };

export function isAdmin() {
  return caller.role === "admin";
}

/** The sections that describe the whole mesh. */
const WHOLE_MESH = /^#\/(sites|requests|check|servers|certificates)([/?]|$)/;

/** @param {string} address of a view */
export function mayOpen(address) {
  return !caller.readOwn || !WHOLE_MESH.test(address);
}

/** The part of the mesh that the caller reads, for a sentence. */
export function readablePart() {
  return caller.readOwn ? "your namespaces" : "the mesh";
}

/** @param {string} [namespace] */
export function mayEdit(namespace) {
  const own = caller.namespaces ?? [];
  return isAdmin() || (caller.role === "edit" && (!namespace || own.includes("*") || own.includes(namespace)));
}
