#include "cmd/ctl/reference_example.h"

#include "mesh/format/markdown.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/file.h"

#define EXAMPLE_BYTES (64u << 10)

static const struct {
    const char *kind, *file;
} examples[] = {
    {"AuthorizationPolicy", "authorization.yaml"},
    {"BackendTLSPolicy", "backend-tls.yaml"},
    {"Credential", "acme-credential.yaml"},
    {"DestinationRule", "web-subsets.yaml"},
    {"GRPCRoute", "inner-grpc-route.yaml"},
    {"Gateway", "https-gateway.yaml"},
    {"GatewayClass", "gateway-class.yaml"},
    {"HTTPRoute", "inner-http-route.yaml"},
    {"IdentityProvider", "dex-provider.yaml"},
    {"KubernetesGateway", "inner-gateway.yaml"},
    {"MeshConfig", "registry-only.yaml"},
    {"MeshNetworks", "networks.yaml"},
    {"PeerAuthentication", "strict.yaml"},
    {"ProxyConfig", "web-workers.yaml"},
    {"RateLimit", "web-rate-limit.yaml"},
    {"ReferenceGrant", "stock-grant.yaml"},
    {"RequestAuthentication", "tokens.yaml"},
    {"Service", "storefront.yaml"},
    {"ServiceEntry", "printer.yaml"},
    {"Sidecar", "own-namespace.yaml"},
    {"TCPRoute", "inner-tcp-route.yaml"},
    {"TLSRoute", "inner-tls-route.yaml"},
    {"Telemetry", "telemetry.yaml"},
    {"TrafficExtension", "tag-tenant.yaml"},
    {"VirtualService", "web-canary.yaml"},
    {"WasmPlugin", "plugin.yaml"},
    {"WorkloadEntry", "legacy-entry.yaml"},
    {"WorkloadGroup", "reports-group.yaml"},
};

/* The comment at the top of the file becomes a paragraph. */
static void put_example(struct buf *out, const char *dir, const char *file, struct arena *a)
{
    struct str rest, line;
    struct buf text;
    struct err err;

    buf_init(&text, EXAMPLE_BYTES);
    if (file_read(arena_printf(a, "%s/../examples/%s", dir, file).p, &text, &err) == 0) {
        rest = buf_str(&text);
        while (str_starts(rest, STR("# ")) && str_next(&rest, '\n', &line)) {
            markdown_text(out, str_sub(line, 2, line.n - 2));
            buf_addc(out, '\n');
        }
        buf_printf(out, "\n```yaml\n# %s\n%.*s```\n\n", file, STR_ARG(rest));
    }
    buf_done(&text);
}

void reference_example(const struct kind *k, const char *dir, struct buf *out)
{
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(examples); i++) {
        if (kind_find(str_from(examples[i].kind)) == k)
            put_example(out, dir, examples[i].file, &a);
    }
    arena_done(&a);
}
