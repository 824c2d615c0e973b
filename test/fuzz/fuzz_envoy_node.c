/* An Envoy's node metadata. Whatever is accepted can be translated and encoded, a second time
 * without a drain; listeners can be written and read again. */
#include <stdlib.h>

#include "cmd/modules/envoy/translate/config.h"
#include "cmd/modules/envoy/translate/node.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static int certify(void *arg, struct str identity, struct str *chain, struct str *key,
                   struct err *err)
{
    (void)arg;
    (void)err; /* it cannot fail */
    *chain = *key = identity;
    return 0;
}

static void translate(struct envoy_node *n, struct arena *a)
{
    const struct catalog_input mesh = {
        .trust_domain = STR("td"), .domain = STR("cluster.local"), .root_namespace = STR("root")};
    const struct self self = {.ns = STR("default"),
                              .host = STR("host"),
                              .identity = STR("spiffe://td/ns/default/sa/host"),
                              .locality = n->locality,
                              .network = n->network,
                              .services = n->services,
                              .service_count = n->service_count,
                              .listeners = n->listeners,
                              .listener_count = n->listener_count};
    struct map subscriptions = {0};
    struct catalog catalog;
    struct envoy_input in = {.catalog = &catalog,
                             .self = &self,
                             .subscriptions = &subscriptions,
                             .roots = STR("roots"),
                             .certify = certify};
    struct envoy_config config = {0}, again = {0};
    struct err err;

    for (struct local_service *s = n->services; s < n->services + n->service_count; s++) {
        s->fqdn = model_fqdn(a, s->name, s->ns, mesh.domain);
        s->key = model_service_key(a, s->ns, s->fqdn);
        s->identity = self.identity;
    }
    catalog_init(&catalog);
    catalog_build(&mesh, &catalog);
    in.views = view_cache_new(&catalog, NULL);
    if (envoy_config_make(&in, &config, &err))
        abort();
    in.record = config.record;
    if (envoy_config_make(&in, &again, &err) || again.takes_access)
        abort();
    envoy_config_done(&again);
    envoy_config_done(&config);
    view_cache_free(in.views);
    catalog_done(&catalog);
    map_done(&subscriptions);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct envoy_node node, again;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (envoy_node_read((struct str){(const char *)data, size}, &a, &node, &err) == 0) {
        translate(&node, &a);
        if (node.service_count == 0 &&
            (envoy_node_read(envoy_node_write(&node, &a), &a, &again, &err) ||
             again.listener_count != node.listener_count))
            abort();
    }
    arena_done(&a);
    return 0;
}
