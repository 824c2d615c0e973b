/* How weft get shows the documents of the Kubernetes Gateway API. */
#include "cmd/cli/module.h"
#include "cmd/cli/call.h"
#include "cmd/modules/gateway_api/cli/gateway_tables.h"
#include "mesh/kinds/kinds.h"

/* The command has found nothing. If it has asked for Istio's Gateways, it may mean the others. */
static void note_other_gateways(const struct args *a)
{
    struct str rest = str_from(a->rest_count > 0 ? a->rest[0] : ""), word = rest;
    struct err ignored;
    struct buf path;
    struct call c;

    (void)str_cut(&rest, '/', &word);
    if (kind_find_any(word) != kind_get(KIND_GATEWAY))
        return;
    call_init(&c, a);
    buf_init(&path, GET_PATH_BYTES);
    buf_adds(&path, "/v1/gtw?limit=1");
    if (!args_has(a, "all-namespaces"))
        get_add_query(&path, "namespace", str_from(args_text(a, "namespace", "default")));
    if (call_send(&c, "GET", buf_str(&path), "application/json", NULL, STR_NONE, &ignored) == 0 &&
        node_first(c.root, "items"))
        fprintf(stderr,
                "weft: %.*s means Istio's kind; for the Gateways of the Gateway API, try: weft get "
                "gtw\n",
                STR_ARG(word));
    buf_done(&path);
    (void)call_done(&c, 0);
}

const struct cli_module gateway_api_cli = {
    .columns = gateway_tables_prepare,
    .on_nothing_found = note_other_gateways,
};
