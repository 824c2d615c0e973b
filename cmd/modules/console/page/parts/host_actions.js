// What an administrator can do with hosts and join tokens.
import { change, get, path } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { commandLine, plural, relative, shortName, someOf } from "../lib/format.js";
import { button, command, field, notice } from "./blocks.js";
import { confirm } from "./dialog.js";

/** Its services that are drained, by the reason that agents give. @param {Host} host */
export function drainedOf(host) {
  return host.withdrawn.filter((w) => w.reason === "in maintenance");
}

/** @param {Host} host @param {string} verb @param {object} [body] */
async function act(host, verb, body) {
  await change("POST", path`/v1/hosts/${host.id}/${verb}`, body);
}

/** @param {Host} host */
function approve(host) {
  const granted = [...host.grants, ...(host.unrestricted ? ["any name that no other host offers"] : [])];
  confirm({
    title: `Approve ${host.name}?`,
    verb: "Approve",
    body: () => [
      h("p", {}, `The machine at ${host.address || "an unknown address"} becomes a member. It gets certificates, and can call the services of the mesh.`),
      field("Services that it may offer", "services", { placeholder: someOf(granted) || "those of its token" }),
    ],
    command: ({ services = "" }) => commandLine(["host", "approve", host.name, ...services.split(/[\s,]+/).filter(Boolean)]),
    run: ({ services }) => act(host, "approve", services ? { services: services.split(/[\s,]+/).filter(Boolean) } : undefined),
  });
}

/** @param {Host} host */
function refuse(host) {
  confirm({
    title: `Refuse ${host.name}?`,
    verb: "Refuse",
    isDangerous: true,
    body: () => h("p", {}, "The host does not become a member. It needs a token to ask again."),
    command: () => commandLine(["host", "refuse", host.name]),
    doneTitle: `${host.name} was refused`,
    async run() {
      await act(host, "refuse");
      return notice("good", "Its request is deleted.", "It needs a token to ask again.");
    },
  });
}

/** The versions that only this host serves, of services that others serve too. @param {Host} host */
async function lastVersions(host) {
  /** @type {{items: {service: string, endpoints: {workloads?: Instance[]}}[]} | undefined} */
  const list = await get("/v1/endpoints").catch(() => {}); // this must not keep a host from being ejected
  return list?.items.flatMap(({ service, endpoints }) => {
    const serving = (endpoints.workloads ?? []).filter((i) => !i.withdrawn && !i.lastResort);
    const elsewhere = new Set(serving.filter((i) => i.host !== host.name).map((i) => i.labels?.version));
    const alone = new Set(serving.map((i) => i.labels?.version).filter((version) => version && !elsewhere.has(version)));
    return elsewhere.size > 0 ? [...alone].map((version) => `version ${version} of ${shortName(service.replace(/^.*\//, ""))}`) : [];
  });
}

/** Warns of the services and versions that no other host serves. @param {Host} host @param {Host[]} hosts @param {string[]} [versions] */
function lastInstances(host, hosts, versions) {
  const serving = (/** @type {Host} */ x) => x.services.filter((s) => !x.withdrawn.some((w) => w.name === s)).map((s) => s.split("@")[0]);
  const elsewhere = new Set(hosts.filter((other) => other.id !== host.id && other.connected).flatMap(serving));
  const alone = serving(host).filter((name) => !elsewhere.has(name));
  return [
    alone.length > 0 && notice("warn", `No other host serves ${someOf(alone)}.`, "Calls to it will fail."),
    versions
      ? versions.length > 0 && notice("warn", `No other host serves ${someOf(versions)}.`, "Calls that a route sends only there will fail.")
      : notice("info", "The endpoints could not be read.", "This host may be the only one that serves a version."),
  ];
}

/** @param {Host} host */
function drain(host) {
  /** @type {string[]} */
  let warnings = [];
  /** @type {string[]} */
  let bypassed = [];
  confirm({
    title: `Drain ${host.name}?`,
    verb: "Drain",
    async prepare() {
      ({ warnings, bypassed = [] } = await change("POST", path`/v1/hosts/${host.id}/drain` + "?dryRun", {}));
      return true;
    },
    body: () => [
      h("p", {}, `Callers stop sending new calls to ${someOf(host.services)} on this host. Connections that are still open at the deadline are closed.`),
      warnings.map((text) => notice("warn", "Calls will fail.", `${text[0].toUpperCase()}${text.slice(1)}.`)),
      bypassed.map((text) => notice("warn", "Some calls will still arrive.", `${text}.`)),
      field("Deadline", "deadline", { value: "30s", required: true }),
    ],
    command: ({ deadline }) => commandLine(["host", "drain", host.name], { deadline }),
    run: ({ deadline }) => act(host, "drain", { deadline: deadline || undefined }),
  });
}

/** @param {Host} host */
function undrain(host) {
  confirm({
    title: `End the drain of ${host.name}?`,
    verb: "End the drain",
    body: () => h("p", {}, "Callers use its healthy services again."),
    command: () => commandLine(["host", "undrain", host.name]),
    run: () => act(host, "undrain"),
  });
}

/** @param {Host} host @param {Host[]} hosts */
function eject(host, hosts) {
  /** @type {string[] | undefined} */
  let versions;
  confirm({
    title: `Eject ${host.name}?`,
    verb: "Eject",
    isDangerous: true,
    async prepare() {
      versions = await lastVersions(host);
      return true;
    },
    body: () => [
      h("p", {}, `The server and all agents reject its key and close its connections at once, and its ${plural(host.services.length, "service")} will be withdrawn.`),
      h("p", {}, h("strong", {}, "This cannot be undone."), " The machine can come back only with a new key and a new token."),
      lastInstances(host, hosts, versions),
    ],
    command: () => commandLine(["host", "eject", host.name]),
    run: () => act(host, "eject"),
  });
}

/** @param {Host} host @param {Host[]} hosts all of the mesh */
export function hostActions(host, hosts) {
  if (host.state === "pending") return [button("Approve", () => approve(host), "primary"), button("Refuse", () => refuse(host))];
  if (host.state !== "active") return [];
  const drained = drainedOf(host).length;
  return [
    host.connected && drained < host.services.length && button("Drain", () => drain(host)),
    host.connected && drained > 0 && button("End the drain", () => undrain(host), "primary"),
    button("Eject", () => eject(host, hosts), "caution"),
  ];
}

export function createToken() {
  confirm({
    title: "Create a join token?",
    verb: "Create",
    doneTitle: "The new join token",
    body: () => [
      h("p", {}, "Anyone who has the token can add hosts to the mesh, until it is used up, expires or is revoked."),
      h("div", { class: "filters" },
        field("Hosts", "uses", { type: "number", min: 1, value: 1, required: true }),
        field("Valid for", "ttl", { value: "1h", required: true })),
      field("Services that they may offer", "services", { placeholder: "any name that no other host offers" }),
      field("Hosts wait for approval", "approval", { type: "checkbox" }),
    ],
    command: ({ uses, ttl, services, approval }) => commandLine(["token", "create"], { uses, ttl, service: services, approval: Boolean(approval) }),
    async run({ uses, ttl, services, approval }) {
      const made = await change("POST", "/v1/tokens", { uses, ttl, services: services || undefined, approval: Boolean(approval) });
      return h("div", { class: "stack" },
        notice("good", "The token is shown only now.", `It expires ${relative(made.expires)}. Run this on the new host:`),
        command(commandLine(["join", made.token])));
    },
  });
}

/** @param {JoinToken} token */
export function revokeToken(token) {
  confirm({
    title: `Revoke the token ${token.id}?`,
    verb: "Revoke",
    isDangerous: true,
    body: () => h("p", {}, "No further host can join with it. Hosts that have joined stay members."),
    command: () => commandLine(["token", "revoke", token.id]),
    run: async () => void (await change("DELETE", path`/v1/tokens/${token.id}`)),
  });
}
