#include "mesh/kinds/proxy_config.h"

#include "mesh/kinds/check.h"

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */


static const struct field proxy_config_fields[] = {
    {"selector", FIELD_EMBED, SCHEMA_AT(proxy_config, target.selector), .message = &match_labels_schema,
     .since = "0.3.0",
     .meaning = "Workloads it is for; none is the namespace, or the mesh in the root namespace."},
    {"concurrency", FIELD_INT32, SCHEMA_HAS(proxy_config, concurrency), SCHEMA_BOUNDS(0, INT32_MAX),
     .flags = FIELD_BOUNDED,
     .meaning = "Worker threads from the next start of the agent, up to 64, unless agent.ini "
                "sets workers; 0 is one for each core. On a host with several services the "
                "highest number applies."},
    {"environmentVariables", FIELD_LABELS, SCHEMA_AT(proxy_config, environment),
     .flags = FIELD_FREE_KEYS, .since = "0.3.0",
     .meaning = "Variables that tags of spans and %ENVIRONMENT(NAME)% in logs read before "
                "those of the agent. OTEL_RESOURCE_ATTRIBUTES is read for a provider with "
                "resourceDetectors.environment. Scripts, modules and envName do not see them. "
                "Variables that configure Istio or Envoy are refused."},
    {"image", FIELD_ANY,
     SCHEMA_UNSUPPORTED("the proxy is the program weft itself, not a container's image; leave it out"),
     .meaning = "Image of the proxy's container."},
};
SCHEMA(proxy_config_schema, "ProxyConfig", proxy_config, proxy_config_fields);

/* clang-format on */

#define IN_UNIT "it has effect only in the agent's own environment: systemctl edit weft-agent"
#define OF_ISTIO "it is a setting of Istio's agent or of Envoy; leave it out"

/* Variables that would change a proxy's behaviour in Istio, and cannot here. The first row that
 * matches applies; '*' ends a prefix. */
static const struct {
    const char *name, *why;
} settings[] = {
    {"ISTIO_META_HTTP10", "set it in defaultConfig.proxyMetadata of the MeshConfig"},
    {"ISTIO_META_DNS_*", "agents answer for the names of the mesh unless agent.ini has dns = off"},
    {"TERMINATION_DRAIN_DURATION_SECONDS", "set defaultConfig.terminationDrainDuration in the MeshConfig"},
    {"HTTP_PROXY", IN_UNIT}, {"HTTPS_PROXY", IN_UNIT}, {"NO_PROXY", IN_UNIT},
    {"ISTIO_*", OF_ISTIO}, {"PILOT_*", OF_ISTIO}, {"ENVOY_*", OF_ISTIO}, {"XDS_*", OF_ISTIO},
    {"WASM_*", OF_ISTIO}, {"ECC_*", OF_ISTIO}, {"SECRET_TTL", OF_ISTIO}, {"OUTPUT_CERTS", OF_ISTIO},
    {"SECRET_GRACE_PERIOD_RATIO*", OF_ISTIO}, {"BOOTSTRAP_XDS_AGENT", OF_ISTIO},
    {"PROXY_CONFIG_XDS_AGENT", OF_ISTIO}, {"EXIT_ON_ZERO_ACTIVE_CONNECTIONS", OF_ISTIO},
    {"MINIMUM_DRAIN_DURATION", OF_ISTIO}, {"CA_ADDR", OF_ISTIO}, {"GOMAXPROCS", OF_ISTIO},
    {"GOMEMLIMIT", OF_ISTIO},
};

static const char *why_refused(struct str variable)
{
    for (size_t i = 0; i < COUNT(settings); i++) {
        struct str name = str_from(settings[i].name);

        if (str_ends(name, STR("*")) ? str_starts(variable, str_sub(name, 0, name.n - 1))
                                     : str_eq_nocase(variable, name))
            return settings[i].why;
    }
    return NULL;
}

void proxy_config_validate(const struct check *c, const void *spec)
{
    const struct proxy_config *p = spec;

    check_selector(c, &p->target.selector);
    for (size_t i = 0; i < p->environment.count; i++) {
        struct str name = p->environment.items[i].key;
        const struct node *all = check_member(p->node, "environmentVariables"),
                          *at = node_get(all, name);
        const char *why = why_refused(name);

        if (why)
            FAIL(c, at ? at : all, FIND_UNSUPPORTED, "the variable %.*s is not supported: %s",
                 STR_ARG(name), why);
    }
}
