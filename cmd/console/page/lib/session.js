// Who is signed in. The server decides what is allowed; this only keeps the page from offering more.

/** @type {Caller} */
export const caller = { name: "", role: "view" };

export function isAdmin() {
  return caller.role === "admin";
}

/** @param {string} [namespace] */
export function mayEdit(namespace) {
  const own = caller.namespaces ?? [];
  return isAdmin() || (caller.role === "edit" && (!namespace || own.includes("*") || own.includes(namespace)));
}
