// A life cycle through the API, with the types that openapi-typescript makes from the OpenAPI files.
// test_api_clients.py compiles it, and runs it on the host "web", which offers the service web.
import createClient from "openapi-fetch";
import type { paths as AgentPaths } from "./agent.js";
import type { components, paths } from "./server.js";

type Document = components["schemas"]["Document"];

function check(condition: unknown, what: string): asserts condition {
    if (!condition) throw new Error(`expected ${what}`);
}

async function must<T>(call: Promise<{ data?: T; error?: unknown }>): Promise<T> {
    const { data, error } = await call;
    check(data !== undefined, `success, not ${JSON.stringify(error)}`);
    return data;
}

export async function run(baseUrl: string, token: string): Promise<string> {
    const api = createClient<paths>({ baseUrl, headers: { authorization: `Bearer ${token}` } });
    const agent = createClient<AgentPaths>({ baseUrl: "http://127.0.0.1:15000" });
    check((await must(api.GET("/v1/whoami"))).role === "admin", "the role admin");

    const joinToken = await must(api.POST("/v1/tokens", { body: { uses: 2, ttl: "1h", services: ["db"] } }));
    const tokens = await must(api.GET("/v1/tokens"));
    check(tokens.items.find((t) => t.id === joinToken.id)?.usesLeft === 2, "the new token");
    await must(api.DELETE("/v1/tokens/{id}", { params: { path: { id: joinToken.id } } }));

    const member = await must(api.POST("/v1/hosts", { body: { name: "db-1", address: "10.77.0.99" } }));
    const db = { path: { host: member.hostId } };
    const granted = await must(api.POST("/v1/hosts/{host}/grant", { params: db, body: { services: ["db"] } }));
    check(granted.grants.includes("default/db"), "the grant");
    const hosts = await must(api.GET("/v1/hosts"));
    check(hosts.items.filter((h) => h.connected).map((h) => h.name).join() === "web", "one connected host");
    await must(api.DELETE("/v1/hosts/{host}", { params: db }));

    const items: Document[] = [
        {
            apiVersion: "networking.istio.io/v1",
            kind: "DestinationRule",
            metadata: { name: "web", labels: { by: "client" } },
            spec: { host: "web", trafficPolicy: { loadBalancer: { simple: "LEAST_REQUEST" } } },
        },
        {
            apiVersion: "networking.istio.io/v1",
            kind: "VirtualService",
            metadata: { name: "web", labels: { by: "client" } },
            spec: { hosts: ["web"], http: [{ route: [{ destination: { host: "web" } }], timeout: "5s" }] },
        },
    ];
    const gateway: Document = {
        apiVersion: "gateway.networking.k8s.io/v1",
        kind: "Gateway",
        metadata: { name: "door" },
        spec: { gatewayClassName: "istio", listeners: [{ name: "http", port: 8081, protocol: "HTTP" }] },
    };
    const tried = await must(api.POST("/v1/apply", { params: { query: { dryRun: true } }, body: gateway }));
    check(tried.results[0]?.kind === "KubernetesGateway", "a Gateway of the Kubernetes Gateway API");
    const applied = await must(api.POST("/v1/apply", { body: { apiVersion: "v1", kind: "List", items } }));
    check(applied.results.map((r) => r.result).join() === "created,created", "two new documents");

    const path = "/v1/namespaces/{ns}/{kind}/{name}";
    const params = { path: { ns: "default", kind: "virtualservice", name: "web" } };
    const routes = await must(api.GET(path, { params }));
    check(routes.kind === "VirtualService" && routes.spec?.http?.[0]?.timeout === "5s", "the timeout");
    routes.spec.http[0].timeout = "7s";
    const changed = await must(api.PUT(path, { params: { ...params, query: { diff: true } }, body: routes }));
    check(changed.results[0]?.diff?.includes("7s"), "a diff");
    routes.spec.http[0].timeout = "9s";
    const { error } = await api.PUT(path, { params, body: routes });
    check(error?.status === 409 && error.errors?.[0]?.code.startsWith("WEFT"), "a conflict with an outdated copy");

    const history = await must(api.GET("/v1/revisions", { params: { query: { limit: 1 } } }));
    check(history.items[0]?.revision === changed.revision, "the change in the history");
    const first = { path: { revision: applied.revision } };
    const restored = await must(api.POST("/v1/revisions/{revision}/rollback", { params: first }));
    check(restored.results.some((r) => r.result === "changed"), "a rollback");

    const web = { path: { host: "web" } };
    await must(api.POST("/v1/hosts/{host}/drain", { params: web, body: { service: "web" } }));
    check((await must(agent.GET("/drain")))[0]?.name === "default/web", "the drain at the agent");
    await must(api.POST("/v1/hosts/{host}/undrain", { params: web, body: { service: "web" } }));
    check((await must(agent.GET("/status"))).link?.connected, "the agent's session");

    const selected = { path: { kind: "all" }, query: { labelSelector: "by=client" } };
    check((await must(api.DELETE("/v1/{kind}", { params: selected }))).results.length === 2, "two deletions");
    check((await must(api.GET("/v1/{kind}", { params: selected }))).items.length === 0, "no documents");
    const audit = await must(api.GET("/v1/audit", { params: { query: { action: "rollback" } } }));
    check(audit.items[0]?.revision === restored.revision, "the rollback in the audit log");
    return (await must(api.GET("/v1/status"))).hosts.map((h) => h.name).join();
}
